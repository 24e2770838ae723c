/** `backup restore --paused` and `backup resume`, on real nodes. */
import { join } from 'node:path';
import test from 'ava';
import { addStore, startFirstNode, startJoining } from '../../../../harness/serve_stores.js';
import { request } from '../../../serve/fixture.js';
import { cli, place, untilStores, writeFolder } from '../../../serve/stores_fixture.js';
import { like } from '../../../support/like.js';
import { startCluster } from '../../../support/processes.js';

test.serial('a paused restore starts without pushes and schedules, and one command resumes them', async (t) => {
  const cluster = await startCluster(t);
  const [old, queue] = [cluster.node(0), '/v1/queues/orders'];
  await request([old], 'PUT', queue, {});
  await request([old], 'PUT', `${queue}/groups/default/push`, { url: 'http://127.0.0.1:1/' });
  await request([old], 'PUT', `${queue}/schedules/nightly`, { cron: '0 0 1 1 *', message: { body: 'a' } });
  const backup = join(cluster.folder, 'backup');
  await cli(old, 'backup', 'create', backup).succeeded();
  await old.kill();
  const restored = await cluster.newNode();
  await writeFolder(restored, 'backup', 'restore', backup, '--paused');
  await restored.start([]).ready();
  const read = async () => ({
    group: (await request<{ paused: boolean }>([restored], 'GET', `${queue}/groups/default`)).paused,
    schedule: (await request<{ paused: boolean }>([restored], 'GET', `${queue}/schedules/nightly`)).paused,
  });
  t.deepEqual(await read(), { group: true, schedule: true });
  await cli(restored, 'backup', 'resume', join(restored.data, 'paused.json')).succeeded();
  t.deepEqual(await read(), { group: false, schedule: false });
  const again = await cli(restored, 'backup', 'resume', join(restored.data, 'paused.json'), '--json').succeeded();
  t.deepEqual(again.json, [{ pushes: 0, schedules: 0 }]);
  t.regex(again.stderr, /"nightly" of queue "orders" is not paused/);
});

test.serial(
  'a later store that rejoins with --paused also pauses a group that was resumed after the backup',
  async (t) => {
    const cluster = await startCluster(t, { nodes: 0 });
    await startFirstNode(cluster);
    await addStore(cluster);
    const [first, group] = [cluster.node(0), '/v1/queues/orders/groups/default'];
    await place(first, 'orders', { stores: [2] });
    await request([first], 'PUT', `${group}/push`, { url: 'http://127.0.0.1:1/' });
    await cli(first, 'group', 'pause', 'orders', 'default').succeeded();
    const backup = join(cluster.folder, 'backup');
    await cli(first, 'backup', 'create', backup).succeeded();
    await request([first], 'POST', `${group}/resume`, {});
    await cluster.node(1).kill();
    const restored = await cluster.newNode();
    await writeFolder(restored, 'backup', 'restore', backup, '--store', '2', '--rejoin', '--paused');
    await startJoining(restored, first).ready();
    await untilStores([first], [1, 2]);
    // The partition takes a message only once it serves.
    await cli(first, 'send', 'orders', 'a').succeeded();
    like(t, await request([first], 'GET', group), { paused: true });
    t.regex(restored.output.join('\n'), /pausing a group that paused.json does not list.*orders/);
    await cli(first, 'group', 'resume', 'orders', 'default').succeeded();
    like(t, await request([first], 'GET', group), { paused: false });
  },
);

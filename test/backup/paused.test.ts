/** `backup restore --paused` and `backup resume`, on real nodes. */
import { join } from 'node:path';
import { request, startCluster } from '../serve/fixture.js';
import { cli, writeFolder } from '../serve/stores_fixture.js';
import { fullTest } from '../support/tiers.js';

fullTest('a paused restore starts without pushes and schedules, and one command resumes them', async (t) => {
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

/** Follows one real node, and restores it to the times around wrong commands. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { identityToRecipient } from 'age-encryption';
import test, { type ExecutionContext } from 'ava';
import { freePorts } from '../../../../harness/free_ports.js';
import { formatTime } from '../../../../src/ts/backup/series/names.js';
import { startNode } from '../../../../src/ts/serve/node.js';
import { SAMPLES } from '../../../backup/series/sample.js';
import { request } from '../../../serve/fixture.js';
import { scratchFolder } from '../../../support/folders.js';
import { like } from '../../../support/like.js';
import { startCluster } from '../../../support/processes.js';
import { Api, bodiesOf, endHold } from '../fixture.js';
import { backup, startFollower, stopFollower, untilStored } from './fixture.js';

const IDENTITY = ['--identity', SAMPLES.identity];
const RECIPIENT = await identityToRecipient(/^AGE-\S+/m.exec(readFileSync(SAMPLES.identity, 'utf8'))?.[0] ?? '');

/** Restores a node, and resolves to the bodies in `orders`, or to null if that queue does not exist. */
async function ordersAt(t: ExecutionContext, destination: string, ...flags: string[]): Promise<string[] | null> {
  const data = scratchFolder(t);
  await backup('restore', destination, '--data', data, ...IDENTITY, ...flags).succeeded();
  const node = await startNode({ data, listen: '127.0.0.1:0' });
  const api = new Api([node]);
  try {
    await node.whenReady();
    await endHold(node);
    const { queues } = await request<{ queues: { name: string }[] }>([node], 'GET', '/v1/queues');
    return queues.some(({ name }) => name === 'orders') ? bodiesOf(await api.drain('orders')).sort() : null;
  } finally {
    api.close();
    await node.close();
  }
}

/** Returns the present time, or an earlier one that the mark stands for even if a gap follows it. */
const soonAfter = (mark_ms: number): string => formatTime(Math.min(Date.now(), mark_ms + 1_000));

test.serial('a restore to the time before a purge or a deletion has the queue, and a later one does not', async (t) => {
  const cluster = await startCluster(t);
  const [node, destination] = [cluster.node(0), join(cluster.folder, 'backup')];
  const api = new Api([node]);
  t.teardown(() => api.close());
  await api.call('PUT', 'orders', {});
  await api.send('orders', 'a1');
  const metrics = `127.0.0.1:${await freePorts(1)}`;
  const first = await startFollower(t, node, destination, '--recipient', RECIPIENT, '--metrics-listen', metrics);
  t.regex(await (await fetch(`http://${metrics}/metrics`)).text(), /^phxqueue_backup_mark_age_seconds\S* \d/m);
  await api.send('orders', 'b1');
  const before_purge = soonAfter(await untilStored(node, destination));
  await api.call('POST', 'orders/groups/default/purge', {});
  const after_purge = formatTime(await untilStored(node, destination));

  // The next follower continues from the same base, and has no identity either.
  first.child.kill('SIGKILL');
  const second = await startFollower(t, node, destination, '--recipient', RECIPIENT);
  await api.send('orders', 'c1');
  const before_deletion = soonAfter(await untilStored(node, destination));
  await api.call('DELETE', 'orders?force=true');
  await stopFollower(second);
  t.notRegex(second.stdout, /taking a base/);
  await node.kill();

  t.deepEqual(await ordersAt(t, destination, '--at', before_purge), ['a1', 'b1']);
  t.deepEqual(await ordersAt(t, destination, '--at', after_purge), []);
  t.deepEqual(await ordersAt(t, destination, '--at', before_deletion), ['c1']);
  t.is(await ordersAt(t, destination), null);
  like(t, (await backup('verify', destination, ...IDENTITY, '--json').succeeded()).json, [{ destination }]);
});

test.serial('a restore ignores an earlier cluster without queues, but not one with a queue', async (t) => {
  const destination = scratchFolder(t);
  const followNewCluster = async (queue?: string): Promise<void> => {
    const node = await startNode({ data: scratchFolder(t), listen: '127.0.0.1:0' });
    t.teardown(() => node.close());
    await node.whenReady();
    const follower = await startFollower(t, node, destination, '--recipient', RECIPIENT);
    if (queue !== undefined) await request([node], 'PUT', `/v1/queues/${queue}`, {});
    await stopFollower(follower);
  };
  await followNewCluster();
  await followNewCluster('orders');
  t.deepEqual(await ordersAt(t, destination), []);
  await followNewCluster();
  await t.throwsAsync(ordersAt(t, destination), { message: /backups of several clusters/ });
});

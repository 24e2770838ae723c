/** Tests in-process lock servers: purging and preferred leaders. */
import test from 'ava';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { LockCluster } from '../lock_fixture.js';
import { Caller } from '../lock_server_setup.js';

test.serial('all replicas purge expired records', async (t) => {
  const cluster = await LockCluster.start(t, { replicas: 3, groups: 2 });
  const caller = new Caller(t, cluster);
  for (let first = 0; first < 600; first += 50) {
    const keys = Array.from({ length: 50 }, (_, i) => `key ${first + i}`);
    t.true((await Promise.all(keys.map((key) => caller.set(key, 200n)))).every((result) => result === RetCode.OK));
  }
  const keysOf = async (replica: number): Promise<number> =>
    (await cluster.metric(replica, 'phxqueue_lock_keys{group="0"}')) +
    (await cluster.metric(replica, 'phxqueue_lock_keys{group="1"}'));
  for (const replica of [0, 1, 2]) {
    await cluster.until(`replica ${replica} has purged its keys`, async () => (await keysOf(replica)) === 0);
  }
  t.is(await cluster.metric(0, 'phxqueue_lock_purged_total'), 600);
  t.is(await cluster.metric(0, 'phxqueue_lock_state_bytes{group="0"}'), 0);
});

test.serial('Paxos groups move to their preferred leaders, and return there after a failure', async (t) => {
  const cluster = await LockCluster.start(t, { replicas: 3, groups: 3 });
  const allPreferred = async (): Promise<boolean> => {
    for (const group of [0, 1, 2]) if ((await cluster.master(group)) !== group) return false;
    return true;
  };
  await cluster.until('each replica leads its group', allPreferred);
  await cluster.halt(1);
  await cluster.until('another replica leads Paxos group 1', async () => (await cluster.master(1)) !== 1);
  await cluster.startOne(1);
  await cluster.until('each replica leads its group again', allPreferred);
  t.deepEqual(cluster.fatal, []);
});

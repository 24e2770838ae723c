import test from 'ava';
import { GROWTH_ITEMS_MAX } from '../../../src/ts/store/numbered/retention/retention_watch.js';
import { Caller, fillAndConsume, firstRetained } from '../caller.js';
import { addBody, testItem } from '../requests.js';
import { StoreCluster } from '../store_fixture.js';

test.serial('two replicas keep serving while the third is down, and it catches up when it returns', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 3 });
  const caller = new Caller(t, cluster);
  await caller.add(0, ['first']);
  await cluster.store(2).close();
  for (let i = 0; i < 20; i += 1) await caller.add(0, [`while it is away ${i}`]);
  const restarted = await cluster.startOne(2);
  await cluster.until('the third replica is ready', () => restarted.ready().ok);
  await cluster.store(0).close();
  // Either remaining replica may lead, and both must have every item.
  t.is((await caller.getAll(0)).items.length, 21);
});

test.serial('a replica that was down while the log was truncated receives a checkpoint and can serve', async (t) => {
  const topic = { store_make_cp_interval_s: 1, store_paxos_hold_log_count: 0 };
  const cluster = await StoreCluster.start(t, { replicas: 3, topic });
  const caller = new Caller(t, cluster);
  await caller.add(0, ['first']);
  await cluster.store(2).close();
  const last = await fillAndConsume(caller);
  for (const replica of [0, 1]) {
    await cluster.until('the log is truncated', async () => (await firstRetained(cluster, replica)) > 10);
  }
  const restarted = await cluster.startOne(2);
  await cluster.until('the replica has installed a checkpoint', () =>
    cluster.lines.some((line) => /group resumed/.test(line)),
  );
  await cluster.until('the replica is ready', () => restarted.ready().ok);
  await cluster.store(0).close();
  t.deepEqual(await caller.getAll(0), { prev: last - 1n, items: [[last, 'kept']] });
});

test.serial('retention runs before its interval ends once a million items have been added', async (t) => {
  const topic = { store_make_cp_interval_s: 3_600, store_paxos_hold_log_count: 0 };
  const cluster = await StoreCluster.start(t, { replicas: 1, topic });
  const caller = new Caller(t, cluster);
  // A checkpoint is written only if it frees a large enough share of the instances.
  await caller.addRepeatedly(addBody(0, [testItem('')]), 100);
  await fillAndConsume(caller);
  const items = Array.from({ length: 5_000 }, () => testItem(''));
  await caller.addRepeatedly(addBody(1, items), GROWTH_ITEMS_MAX / items.length - 1);
  t.is(await firstRetained(cluster, 0), 1);
  await caller.addRepeatedly(addBody(1, items), 1);
  await cluster.until('the log is truncated', async () => (await firstRetained(cluster, 0)) > 10);
});

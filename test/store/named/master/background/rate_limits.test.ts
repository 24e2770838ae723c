import test, { type ExecutionContext } from 'ava';
import { sleep } from '../../../../../src/ts/common/time/environment.js';
import { partitionOfKey } from '../../../../../src/ts/store_client/queues/sending/partitioning.js';
import { startVirtual } from '../../../../support/virtual_store.js';
import { message, receiveAll, sendAll } from '../../fixture.js';
import { callService } from '../fixture.js';

/** A queue with a backlog of 400 messages and a full token bucket. */
async function withBacklog(t: ExecutionContext, rate_per_s: number, partitions = 1) {
  const rig = startVirtual(t);
  const { clock, client, run } = rig;
  const { queue } = await run(client.catalog.createQueue('jobs', { rate_per_s, partitions, lease_ms: 3_600_000 }));
  await run(sendAll(client, 'jobs', ...Array.from({ length: 400 }, (_, index) => message('a', { key: `k${index}` }))));
  await clock.advance(2_000);
  const receiveNow = async () => (await run(client.receive('jobs', { max: 1_000 }))).length;
  return { queue, receiveNow, ...rig };
}

async function withSlowRate(t: ExecutionContext, partitions: number) {
  const rig = startVirtual(t);
  const { queue } = await rig.run(rig.client.catalog.createQueue('jobs', { rate_per_s: 1 / 600, partitions }));
  return { queue, ...rig };
}

for (const [partitions, max] of [
  [1, 1],
  [1, 50],
  [4, 1],
  [4, 50],
] as const) {
  test(`workers that wait for ${max} messages get the rate, evenly from ${partitions} partitions`, async (t) => {
    const { cluster, clock, queue } = await withBacklog(t, 10, partitions);
    const counts = new Array<number>(partitions).fill(0);
    const work = async () => {
      const client = cluster.connect();
      for (let round = 0; round < 400; round += 1) {
        for (const { key } of await client.receive('jobs', { max, wait_ms: 60_000 })) {
          const index = partitionOfKey(queue, key);
          counts[index] = (counts[index] ?? 0) + 1;
        }
      }
    };
    for (let worker = 0; worker < 3; worker += 1) work().catch((error) => cluster.fatal.push(error));
    await clock.advance(10_000);
    const total = counts.reduce((sum, count) => sum + count);
    t.true(total >= 98 && total <= 103, `${total} messages`);
    t.true(Math.min(...counts) >= total / partitions / 3, `by partition: ${counts}`);
  });
}

test('a lower rate applies to the very next receive', async (t) => {
  const { clock, client, run, receiveNow } = await withBacklog(t, 100);
  t.is(await receiveNow(), 100);
  await clock.advance(2_000);
  await run(client.catalog.updateQueue('jobs', { rate_per_s: 2 }));
  t.is(await receiveNow(), 2);
});

for (const rate_per_s of [100, 0]) {
  test(`a change of the rate from 0.01 to ${rate_per_s} soon reaches a waiting worker`, async (t) => {
    const { clock, client, run } = await withBacklog(t, 0.01, 2);
    const waiting = receiveAll(client, 'jobs', 20);
    await clock.advance(5_000);
    await run(client.catalog.updateQueue('jobs', { rate_per_s }));
    const since_ms = clock.monotonic_ms();
    await run(waiting);
    t.true(clock.monotonic_ms() - since_ms < 2_500);
  });
}

test('each group has its own rate', async (t) => {
  const { clock, client, run, receiveNow } = await withBacklog(t, 5);
  await run(client.catalog.putGroup('jobs', 'fast', { rate_per_s: 50 }));
  await clock.advance(1_000);
  t.is(await receiveNow(), 5);
  t.is((await run(client.receive('jobs', { group: 'fast', max: 1_000 }))).length, 50);
});

test('tokens that a blocked key leaves unused go to the next receive', async (t) => {
  const { clock, client, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs', { rate_per_s: 5 }));
  await run(sendAll(client, 'jobs', ...Array(5).fill(message('a', { key: 'k' }))));
  await clock.advance(2_000);
  t.is((await run(client.receive('jobs', { max: 10 }))).length, 1);
  await run(sendAll(client, 'jobs', ...Array(10).fill(message('b'))));
  t.is((await run(client.receive('jobs', { max: 10 }))).length, 4);
});

test('tokens that stay unused for a while cost nothing, and add nothing to a later second', async (t) => {
  const { clock, client, run } = startVirtual(t);
  const receiveNow = async () => (await run(client.receive('jobs', { max: 100 }))).length;
  await run(client.catalog.createQueue('jobs', { rate_per_s: 20 }));
  await run(sendAll(client, 'jobs', ...Array(20).fill(message('a', { key: 'k' }))));
  await clock.advance(2_000);
  t.is(await receiveNow(), 1);
  await run(sendAll(client, 'jobs', ...Array(100).fill(message('b'))));
  await clock.advance(700);
  const late = await receiveNow();
  await clock.advance(600);
  t.deepEqual([late >= 19, late + (await receiveNow()) <= 23], [true, true]);
});

for (const partitions of [1, 4]) {
  test(`a new group of ${partitions} partitions gets one message at once, and no second one by a restart`, async (t) => {
    const { store, queue, clock, client, run } = await withSlowRate(t, partitions);
    const key = ['a', 'b', 'c', 'd', 'e', 'f'].find((each) => partitionOfKey(queue, each) === partitions - 1) ?? 'a';
    await run(sendAll(client, 'jobs', message('a', { key }), message('b', { key })));
    const leased = await run(client.receive('jobs'));
    t.is(leased.length, 1);
    await run(sendAll(client, 'jobs', ...Array(8).fill(message('c'))));
    t.deepEqual(await run(client.receive('jobs')), []);
    store.restart();
    await clock.advance(2_000);
    t.deepEqual(await run(client.receive('jobs')), []);
  });
}

test('a group of one partition keeps its first token through a restart', async (t) => {
  const { store, client, run } = await withSlowRate(t, 1);
  await run(sendAll(client, 'jobs', message('a')));
  store.restart();
  t.is((await run(client.receive('jobs'))).length, 1);
});

test('a restart grants no extra burst', async (t) => {
  const { store, receiveNow } = await withBacklog(t, 10);
  t.is(await receiveNow(), 10);
  store.restart();
  t.is(await receiveNow(), 0);
});

test('a replica that becomes master again has no tokens from the time when another one led', async (t) => {
  const { clock, store, receiveNow } = await withBacklog(t, 10);
  t.is(await receiveNow(), 10);
  store.log.role = () => ({ role: 'unknown' });
  await clock.advance(5_000);
  store.log.role = () => ({ role: 'master' });
  t.is(await receiveNow(), 0);
});

test('a retried receive gets its leases if the slow first attempt has taken all tokens', async (t) => {
  const { clock, store, client, run } = await withBacklog(t, 1);
  store.log.intercept = (operation) => (operation === 'lease' ? sleep(clock, 100) : undefined);
  const first = client.receive('jobs', { request_id: 'same' });
  await clock.advance(20);
  const second = await run(client.receive('jobs', { request_id: 'same' }));
  t.is(second.length, 1);
  t.deepEqual(second, await run(first));
});

test('a retried receive gets a message if its first attempt has failed', async (t) => {
  const { store, queue, run } = await withBacklog(t, 10);
  const target = store.queues.connection.targetOf({ queue, index: 0, group_id: 1 });
  const lease = () => run(callService(store, 'Lease', target, { max: 1, per_key: 1, request_id: 'same' }));
  store.log.refuse('lease');
  await t.throwsAsync(lease());
  store.log.refuse(null);
  t.is((await lease()).messages.length, 1);
});

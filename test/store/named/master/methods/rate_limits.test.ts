/** The tokens that one partition holds. ../background/rate_limits.test.ts checks the rate that workers get. */
import test, { type ExecutionContext } from 'ava';
import { RateLimits } from '../../../../../src/ts/store/delivery/rate_limits.js';
import { like } from '../../../../support/like.js';
import { startMaster } from '../fixture.js';

/** The second partition of a queue. The first one has no token for the next 500 ms. */
async function startThrottled(t: ExecutionContext) {
  const { store, clock, queue } = await startMaster(t, { rate_per_s: 2, partitions: 2 });
  const partition = store.state.get(queue.queue_uid, queue.partitions[1]?.queue_id ?? 0);
  const group = partition.group(1);
  const calls = { count: 0, last: {} };
  const callPartition = async (_method: string, _target: object, request: object) => {
    calls.last = request;
    calls.count += 1;
    return { granted: 0, wait_ms: 500 };
  };
  const rates = new RateLimits(store.queues.context, Object.assign(store.queues.connection, { callPartition }));
  const take = (wanted: number) => rates.take(partition, group, wanted);
  await take(1);
  return { clock, group, rates, calls, take };
}

test('a partition without tokens does not ask again before the next one is due', async (t) => {
  const { clock, calls, take } = await startThrottled(t);
  await clock.advance(499);
  t.deepEqual([await take(1), calls.count], [0, 1]);
  await clock.advance(100);
  await take(1);
  t.is(calls.count, 2);
});

test('a token that was given back can be used at once, and only once', async (t) => {
  const { group, rates, take } = await startThrottled(t);
  rates.giveBack(group, 2);
  t.is(rates.throttledMs(group), 0);
  t.deepEqual([await take(1), await take(5), await take(5)], [1, 1, 0]);
  t.true(rates.throttledMs(group) > 0);
});

test('tokens that were given back return to the first partition, unless they are a second old', async (t) => {
  const { clock, calls, group, rates, take } = await startThrottled(t);
  rates.giveBack(group, 2);
  await clock.advance(999);
  t.is(await take(1), 0);
  like(t, calls.last, { unused: 2, unused_ms: 999 });
  rates.giveBack(group, 2);
  await clock.advance(1_000);
  await take(1);
  like(t, calls.last, { unused: 0 });
});

test('a repeated request that returns more leases than it has tokens leaves no debt', async (t) => {
  const { group, rates, take } = await startThrottled(t);
  rates.giveBack(group, -2);
  rates.giveBack(group, 1);
  t.is(await take(1), 1);
});

test('a master that has not yet noticed its new election has no tokens from its earlier term', async (t) => {
  const { store, clock } = await startMaster(t, { rate_per_s: 10 });
  const rates = new RateLimits(store.queues.context, store.queues.connection);
  rates.mastershipChanged(0, true);
  rates.mastershipChanged(0, false);
  await clock.advance(1_000);
  const partition = store.partition('jobs');
  t.is(rates.takeFromBucket(partition, partition.group(1), 10).granted, 0);
});

test('a partition that has not yet learnt of the end of a rate limit gets all tokens that it asks for', async (t) => {
  const { call } = await startMaster(t);
  t.deepEqual(await call('TakeRate', { wanted: 50 }), { granted: 50, wait_ms: 0 });
});

test('a subscription gets its share at whichever reading of the clock the wait for tokens ends', async (t) => {
  for (let reading = 1; reading <= 10; reading += 1) {
    const { store, clock, target, send, receive } = await startMaster(t, { rate_per_s: 10 });
    await send(...new Array<string>(20).fill('job'));
    await receive();
    const monotonic_ms = clock.monotonic_ms.bind(clock);
    let readings = 0;
    clock.monotonic_ms = () => monotonic_ms() + (++readings >= reading ? 200 : 0);
    let count = 0;
    store.queues.lines.waitForAllotment(target, { credit: 1, per_key: 1 }, monotonic_ms(), (allotment) => {
      count = allotment?.count ?? 0;
    });
    clock.advanceSync(200);
    t.is(count, 1, `reading ${reading}`);
  }
});

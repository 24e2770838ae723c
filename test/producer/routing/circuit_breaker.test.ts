import test, { type ExecutionContext } from 'ava';
import { producer_events } from '../../../src/ts/producer/events.js';
import { Producer } from '../../../src/ts/producer/producer.js';
import { CircuitBreaker } from '../../../src/ts/producer/routing/circuit_breaker.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { EnqueueError } from '../../../src/ts/store_client/enqueue_error.js';
import { deploy, fastPollingQueue } from '../../support/deployment.js';

const broken = new EnqueueError(RetCode.SYS, 'broken', { code: 'RPC_IO', outcome_unknown: true });

function setUp(failures_max = 3) {
  const clock = { now_ms: 1_000 };
  const breaker = new CircuitBreaker({ topic_id: 1, failures_max, now_ms: () => clock.now_ms, random: () => 0 });
  return { clock, breaker };
}

test('blocks a store after consecutive failures and probes it with backoff', (t) => {
  const { clock, breaker } = setUp();
  for (let i = 0; i < 2; i += 1) breaker.recordFailure(1, broken);
  breaker.recordSuccess(1);
  for (let i = 0; i < 2; i += 1) breaker.recordFailure(1, broken);
  t.false(breaker.isBlocked(1), 'a success resets the count of failures');
  breaker.recordFailure(1, broken);
  t.true(breaker.isBlocked(1));
  t.false(breaker.isBlocked(2));
  for (const wait_ms of [500, 1_000, 2_000]) {
    clock.now_ms += wait_ms - 1;
    t.true(breaker.isBlocked(1));
    clock.now_ms += 1;
    t.false(breaker.isBlocked(1), `a probe is allowed after ${wait_ms} ms`);
    breaker.recordAttempt(1);
    t.true(breaker.isBlocked(1), 'the store stays blocked during the probe');
    breaker.recordFailure(1, broken);
  }
  clock.now_ms += 4_000;
  breaker.recordAttempt(1);
  breaker.recordSuccess(1);
  t.false(breaker.isBlocked(1));
});

test('does not block for errors that the store did not cause, or with a limit of 0', (t) => {
  const { breaker } = setUp(1);
  const own = new EnqueueError(RetCode.SYS, 'time is over', { code: 'RPC_TIMEOUT' });
  const large = new EnqueueError(RetCode.SIZE_TOO_LARGE, 'too large');
  const aborted = new EnqueueError(RetCode.SYS, 'aborted', { code: 'ABORTED', outcome_unknown: true });
  for (const error of [own, large, aborted]) breaker.recordFailure(1, error);
  t.false(breaker.isBlocked(1));
  const unlimited = setUp(0).breaker;
  for (let i = 0; i < 100; i += 1) unlimited.recordFailure(1, broken);
  t.false(unlimited.isBlocked(1));
});

/** Starts two stores. The one that the item is routed to rejects every Add. */
async function startWithFailingStore(t: ExecutionContext, topic: Readonly<Record<string, unknown>>) {
  const deployed = await deploy(t, { stores: 2, topic, queue_infos: [fastPollingQueue(1, '0')] });
  const { global_config_path } = deployed;
  const producer = new Producer({ global_config_path, connect_timeout_ms: 5_000, failover_wait_ms: 0 });
  t.teardown(() => producer.close());
  const item = { pub_id: 1, handle_id: 1, uin: 5n, buffer: 'a' };
  const routed_store_id = (await producer.enqueue(item)).store_id;
  const store = deployed.stores.find(({ store_id }) => store_id === routed_store_id);
  if (store === undefined) throw new Error('the item is in no store');
  store.addFault = () => ({ result: RetCode.PROPOSE_FAST_REJECT });
  return { producer, item, routed_store_id, store };
}

test.serial('avoids a failing store until it recovers, if retries switch stores', async (t) => {
  const { producer, item, routed_store_id, store } = await startWithFailingStore(t, {
    producer_nretry_raw_add: 1,
    producer_retry_switch_store: 1,
  });
  const events: string[] = [];
  t.teardown(producer_events.block.subscribe(({ store_id, failures }) => events.push(`${store_id} after ${failures}`)));
  t.teardown(producer_events.unblock.subscribe(({ store_id }) => events.push(`${store_id} is back`)));
  for (let i = 0; i < 3; i += 1) t.not((await producer.enqueue(item)).store_id, routed_store_id);
  t.deepEqual(events, [`${routed_store_id} after 3`]);
  const seen = store.adds.length;
  for (let i = 0; i < 3; i += 1) t.not((await producer.enqueue(item)).store_id, routed_store_id);
  t.is(store.adds.length, seen, 'nothing was sent to the blocked store');
  store.addFault = () => null;
  while (events.length < 2) await producer.enqueue(item);
  t.deepEqual(events.at(-1), `${routed_store_id} is back`);
  t.is((await producer.enqueue(item)).store_id, routed_store_id);
});

test('keeps sending to a failing store if the topic disables retries or store switching', async (t) => {
  for (const topic of [
    { producer_nretry_raw_add: 1, producer_retry_switch_store: 0 },
    { producer_nretry_raw_add: 0, producer_retry_switch_store: 1 },
  ]) {
    const { producer, item } = await startWithFailingStore(t, topic);
    for (let i = 0; i < 5; i += 1) await t.throwsAsync(producer.enqueue(item), { instanceOf: EnqueueError });
  }
});

/**
 * A store remembers only a limited count of sequence numbers. While an item hangs, the producer therefore parks (holds
 * back) the items that are AHEAD_MAX or more numbers after it. The numbers before that form the sequence window.
 */
import test, { type ExecutionContext } from 'ava';
import { type EnqueueOptions, Producer, type ProducerOptions } from '../../../src/ts/producer/producer.js';
import { AHEAD_MAX } from '../../../src/ts/producer/send/sequences.js';
import { GroupSequences, SEQUENCE_LIMITS } from '../../../src/ts/store/shared/producer_sequences.js';
import { EnqueueError } from '../../../src/ts/store_client/enqueue_error.js';
import { deploy, fastPollingQueue } from '../../support/deployment.js';
import type { FakeStore } from '../../support/fake_store.js';
import { fullTest } from '../../support/tiers.js';
import { LONG_PRODUCER_TIMEOUTS, TEST_TIMEOUT_MS } from '../../support/waiting.js';

/** More items than a store remembers per producer and queue. */
const MANY = SEQUENCE_LIMITS.open_max + 2_000;

/** Starts a store with a queue for each of two pubs, and lets the producer learn that it deduplicates. */
async function startProducer(t: ExecutionContext, options: Partial<ProducerOptions> = {}) {
  const { store, global_config_path } = await deploy(t, {
    queue_infos: [fastPollingQueue(1, '0'), fastPollingQueue(2, '1')],
    pubs: [1, 2].map((id) => ({ pub_id: id, queue_info_ids: [id], consumer_group_ids: [1] })),
  });
  store.sequencing = true;
  store.supports_add_many = true;
  const limits = { ...LONG_PRODUCER_TIMEOUTS, socket_timeout_ms: TEST_TIMEOUT_MS };
  const producer = new Producer({ global_config_path, ...limits, ...options });
  t.teardown(() => producer.close());
  for (const pub_id of [1, 2]) await producer.enqueue(item('first', pub_id));
  return { store, producer };
}

function item(buffer: string, pub_id = 1) {
  return { pub_id, handle_id: 1, uin: 1n, buffer };
}

/** Enqueues an item whose first `times` requests hang. Resolves once the store has received it. */
async function enqueueHanging(store: FakeStore, producer: Producer, options: EnqueueOptions = {}, times = 1_000) {
  let left = times;
  store.addFault = ({ items }) => {
    if (left === 0 || !items.some(({ buffer }) => Buffer.from(buffer).toString() === 'held')) return null;
    left -= 1;
    return 'silence';
  };
  const held = producer.enqueue(item('held'), options).then(
    () => 'enqueued',
    ({ code }: EnqueueError) => code,
  );
  await store.until(() => left < times, 'the item arrives');
  return { held };
}

/** Enqueues MANY newer items at once. Resolves when those within the sequence window are stored. */
async function enqueueNewer(producer: Producer, pub_id = 1) {
  const newer = Array.from({ length: MANY }, (_, n) => producer.enqueue(item(`${n}`, pub_id)));
  await Promise.all(newer.slice(0, AHEAD_MAX - 1));
  return newer;
}

/** Replays the Adds against the real deduplication state, and counts the items that it had forgotten. */
function countForgotten({ adds }: FakeStore, queue_id = 0): number {
  const sequences = new GroupSequences();
  let cursor = 0;
  return adds
    .filter(({ request }) => request.queue_id === queue_id)
    .flatMap(({ request }) => {
      const runs = request.sequence_runs.map(({ first, items }) => ({ first: Number(first), items }));
      return sequences.take(
        queue_id,
        // `settled_below` is a producer's promise never to resend a lower sequence number to the queue.
        { producer: 'p', settled_below: Number(request.settled_below), runs },
        1,
        (_, items) => {
          cursor += items;
          return cursor + 1 - items;
        },
      );
    })
    .reduce((count, taken) => count + (taken.cursor === 0 ? taken.items : 0), 0);
}

test.serial('retries a hung item before the store forgets its sequence number', async (t) => {
  const { store, producer } = await startProducer(t, { socket_timeout_ms: 3_000 });
  const { held } = await enqueueHanging(store, producer, {}, 1);
  const newer = await enqueueNewer(producer);
  t.is(await held, 'enqueued');
  await Promise.all(newer);
  t.is(store.texts(0).length, MANY + 2);
  t.is(countForgotten(store), 0);
});

test.serial('releases parked items when the hung call is aborted', async (t) => {
  const { store, producer } = await startProducer(t);
  const aborted = new AbortController();
  const { held } = await enqueueHanging(store, producer, { signal: aborted.signal });
  const newer = await enqueueNewer(producer);
  t.true(store.texts(0).length < MANY);
  aborted.abort();
  t.is(await held, 'ABORTED');
  await Promise.all(newer);
  t.is(store.texts(0).length, MANY + 1);
});

fullTest('releases parked items when the hung call times out, and close waits for them', async (t) => {
  const { store, producer } = await startProducer(t);
  const { held } = await enqueueHanging(store, producer, { timeout_ms: 3_000 });
  const newer = await enqueueNewer(producer);
  const closed = producer.close();
  t.is(await held, 'RPC_TIMEOUT');
  await closed;
  t.is(producer.pending_items, 0);
  await Promise.all(newer);
  t.is(store.texts(0).length, MANY + 1);
});

test.serial('a parked item times out without being sent', async (t) => {
  const { store, producer } = await startProducer(t);
  const aborted = new AbortController();
  const { held } = await enqueueHanging(store, producer, { signal: aborted.signal });
  const newer = await enqueueNewer(producer);
  const late = producer.enqueue(item('late'), { timeout_ms: 10 });
  const error = await t.throwsAsync(late, { instanceOf: EnqueueError, code: 'RPC_TIMEOUT' });
  t.false(error?.outcome_unknown);
  aborted.abort();
  t.is(await held, 'ABORTED');
  await Promise.all(newer);
  t.false(store.texts(0).includes('late'));
});

test.serial('a hung item does not hold up other queues', async (t) => {
  const { store, producer } = await startProducer(t);
  const aborted = new AbortController();
  const { held } = await enqueueHanging(store, producer, { signal: aborted.signal });
  const newer = await enqueueNewer(producer);
  await Promise.all(await enqueueNewer(producer, 2));
  t.is(store.texts(1).length, MANY + 1);
  t.true(store.texts(0).length < MANY);
  aborted.abort();
  t.is(await held, 'ABORTED');
  await Promise.all(newer);
});

test.serial('a call larger than the sequence window does not block itself', async (t) => {
  const { store, producer } = await startProducer(t);
  const results = await producer.enqueueAll(Array.from({ length: MANY }, (_, n) => item(`${n}`)));
  t.true(results.every(({ placement }) => placement !== undefined));
  t.is(countForgotten(store), 0);
});

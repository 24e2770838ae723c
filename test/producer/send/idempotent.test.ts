/**
 * An idempotent producer numbers its items, so that a store can deduplicate a retry. The fake store fails Adds with
 * -10318 (a Paxos timeout, whose outcome is unknown) or -10319 (a rejection that stores nothing). With `taken: true` it
 * stores the items despite the error.
 */
import test, { type ExecutionContext } from 'ava';
import { Producer, type ProducerOptions } from '../../../src/ts/producer/producer.js';
import { EnqueueError } from '../../../src/ts/store_client/enqueue_error.js';
import { deploy, fastPollingQueue } from '../../support/deployment.js';
import { like } from '../../support/like.js';

/** Starts two stores with ten queues. Retries may switch both store and queue. */
async function startProducer(t: ExecutionContext, options: Partial<ProducerOptions> = {}) {
  const deployed = await deploy(t, {
    stores: 2,
    topic: { producer_nretry_raw_add: 2, producer_retry_switch_store: 1, producer_retry_switch_queue: 1 },
    queue_infos: [fastPollingQueue(1, '0-9')],
  });
  for (const store of deployed.stores) store.sequencing = true;
  const { global_config_path } = deployed;
  const producer = new Producer({ global_config_path, connect_timeout_ms: 5_000, ...options });
  t.teardown(() => producer.close());
  const storedTexts = (): string[] =>
    deployed.stores.flatMap((store) => Array.from({ length: 10 }, (_, queue_id) => store.texts(queue_id)).flat());
  return { ...deployed, producer, storedTexts };
}

function item(text: string, uin = 5n) {
  return { pub_id: 1, handle_id: 2, uin, buffer: text };
}

test('retries an unknown outcome on the same queue and stores the item once', async (t) => {
  const { producer, stores, storedTexts } = await startProducer(t);
  const first = await producer.enqueue(item('first'));
  const store = stores.find(({ store_id }) => store_id === first.store_id);
  if (store === undefined) return t.fail('no store has the first item');
  const seen = store.adds.length;
  store.addFault = () => (store.adds.length > seen + 2 ? null : { result: -10318, taken: true });
  const again = await Promise.all([producer.enqueue(item('a')), producer.enqueue(item('b'))]);
  for (const { store_id, queue_id } of again) t.deepEqual([store_id, queue_id], [first.store_id, first.queue_id]);
  t.deepEqual(storedTexts().sort(), ['a', 'b', 'first']);
  t.is(new Set([first, ...again].map(({ cursor }) => cursor)).size, 3);
  t.is(stores.flatMap(({ adds }) => adds).filter(({ request }) => request.producer_id === 0n).length, 0);
});

test('retry_unknown moves to another store after one retry', async (t) => {
  const { producer, stores } = await startProducer(t, { retry_unknown: true });
  const first = await producer.enqueue(item('first'));
  const store = stores.find(({ store_id }) => store_id === first.store_id);
  if (store === undefined) return t.fail('no store has the first item');
  store.addFault = () => ({ result: -10318 });
  const seen = store.adds.length;
  t.not((await producer.enqueue(item('a'))).store_id, first.store_id);
  const [one, again, ...others] = store.adds.slice(seen).map(({ request }) => request.sequence_runs);
  t.deepEqual(others, [], 'the failing store got only two Adds');
  t.deepEqual(again, one, 'the retry has the same sequence number');
});

test('an item with an unknown outcome waits for its queue to get a master, and is stored once', async (t) => {
  const { producer, stores, storedTexts } = await startProducer(t);
  const first = await producer.enqueue(item('first'));
  const store = stores.find(({ store_id }) => store_id === first.store_id);
  if (store === undefined) return t.fail('no store has the first item');
  store.addFault = () => {
    store.addFault = () => null;
    store.master = null;
    return { result: -10318, taken: true };
  };
  const seen = store.adds.length;
  const enqueued = producer.enqueueAll([item('a'), item('b')]);
  await store.until(() => store.adds.length > seen + 6, 'several Adds have found no master');
  store.master = 1;
  const results = await enqueued;
  t.deepEqual(
    results.map(({ placement }) => placement?.cursor),
    [first.cursor + 1n, first.cursor + 2n],
  );
  t.deepEqual(storedTexts(), ['first', 'a', 'b']);
});

test('an item that was certainly not stored may move to another store', async (t) => {
  const { producer, stores, storedTexts } = await startProducer(t);
  const first = await producer.enqueue(item('first'));
  const store = stores.find(({ store_id }) => store_id === first.store_id);
  if (store === undefined) return t.fail('no store has the first item');
  store.addFault = () => ({ result: -10319 });
  const second = await producer.enqueue(item('a'));
  t.not(second.store_id, first.store_id);
  t.deepEqual(storedTexts().sort(), ['a', 'first']);
});

test('does not retry an unknown outcome on a store without deduplication', async (t) => {
  const { producer, stores, storedTexts } = await startProducer(t);
  for (const store of stores) {
    store.sequencing = false;
    store.addFault = () => ({ result: -10318, taken: true });
  }
  const error = await t.throwsAsync(producer.enqueue(item('a')), { instanceOf: EnqueueError });
  like(t, error, { outcome_unknown: true, ret: -10318 });
  t.deepEqual(storedTexts(), ['a']);
});

// `settled_below` is a producer's promise never to resend a lower sequence number to the queue.
test('settled_below stays at the lowest sequence number whose call has not ended', async (t) => {
  const { producer, stores } = await startProducer(t, { timeout_ms: 60_000 });
  const first = await producer.enqueue(item('first'));
  const store = stores.find(({ store_id }) => store_id === first.store_id);
  if (store === undefined) return t.fail('no store has the first item');
  const requestOf = (text: string) =>
    store.adds.find(({ request }) => Buffer.from(request.items[0]?.buffer ?? []).toString() === text)?.request;
  store.addFault = () => 'silence';
  const aborted = new AbortController();
  const held = producer.enqueue(item('held'), { signal: aborted.signal });
  await store.until(() => requestOf('held') !== undefined, 'the held item arrives');
  store.addFault = () => null;
  await producer.enqueue(item('second'));
  like(t, requestOf('second'), { settled_below: 2n, sequence_runs: [{ first: 3n, items: 1 }] });
  aborted.abort();
  await t.throwsAsync(held, { instanceOf: EnqueueError });
  await producer.enqueue(item('third'));
  like(t, requestOf('third'), { settled_below: 4n, sequence_runs: [{ first: 4n, items: 1 }] });
});

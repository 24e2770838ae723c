/**
 * How a producer batches items into Adds, and Adds into AddMany requests. Consecutive items without a key stick to one
 * queue, and such a sequence of items is called a run.
 */
import { getEventListeners } from 'node:events';
import test, { type ExecutionContext } from 'ava';
import { Producer } from '../../../src/ts/producer/producer.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { EnqueueError } from '../../../src/ts/store_client/enqueue_error.js';
import { type DeploymentOptions, deploy, fastPollingQueue } from '../../support/deployment.js';
import { like } from '../../support/like.js';
import { LONG_PRODUCER_TIMEOUTS, TEST_TIMEOUT_MS } from '../../support/waiting.js';

const limits = { ...LONG_PRODUCER_TIMEOUTS, socket_timeout_ms: TEST_TIMEOUT_MS };

/** Starts a store with ten queues, and a producer that already knows the master and whether it supports AddMany. */
async function startProducer(t: ExecutionContext, supports_add_many: boolean, deployment: DeploymentOptions = {}) {
  const { store, global_config_path } = await deploy(t, { queue_infos: [fastPollingQueue(1, '0-9')], ...deployment });
  store.supports_add_many = supports_add_many;
  store.sequencing = true;
  const producer = new Producer({ global_config_path, ...limits });
  t.teardown(() => producer.close());
  const storedTexts = (): string[] => Array.from({ length: 10 }, (_, queue_id) => store.texts(queue_id)).flat();
  // The first call finds each queue's master, and the second triggers the AddMany probe.
  await producer.enqueueAll(Array.from({ length: 100 }, (_, n) => item('first', n)));
  await producer.enqueueAll(Array.from({ length: 100 }, (_, n) => item('second', n)));
  // The only sign that the probe has finished is an AddMany request.
  const deadline_ms = performance.now() + TEST_TIMEOUT_MS;
  while (supports_add_many && !store.many.some((adds) => adds > 0)) {
    if (performance.now() > deadline_ms) throw new Error('no Adds share a request');
    await producer.enqueueAll(Array.from({ length: 100 }, (_, n) => item('further', n)));
  }
  store.many.length = 0;
  store.adds.length = 0;
  return { store, producer, storedTexts };
}

function item(buffer: string, n = 0) {
  return { pub_id: 1, handle_id: 1, uin: BigInt(n + 1), buffer };
}

/** Holds back the store's replies until the returned function is called. */
function holdReplies(store: { add_reply_gate: Promise<unknown> }): () => void {
  let release = (): void => undefined;
  store.add_reply_gate = new Promise<void>((resolve) => {
    release = resolve;
  });
  return () => release();
}

for (const supports_add_many of [false, true]) {
  const by = supports_add_many ? 'a store with AddMany' : 'a store without AddMany';

  test(`batches the items that arrive while a request is in flight, for ${by}`, async (t) => {
    const { store, producer, storedTexts } = await startProducer(t, supports_add_many);
    const before = storedTexts().length;
    const release = holdReplies(store);
    const enqueued: Promise<{ queue_id: number; cursor: bigint }>[] = [];
    const enqueue = (round: number): void => {
      for (let n = 0; n < 100; n += 1) enqueued.push(producer.enqueue(item(`${round}/${n}`, n)));
    };
    const seen = store.adds.length;
    enqueue(0);
    await store.until(() => store.adds.length === seen + 10, 'ten queues get an Add');
    for (let round = 1; round < 5; round += 1) enqueue(round);
    release();
    const placements = await Promise.all(enqueued);
    t.is(storedTexts().length, before + 500);
    t.is(store.adds.length, seen + 20, 'the four later rounds share one Add per queue');
    for (const [n, { queue_id, cursor }] of placements.entries()) {
      const at = store.items(queue_id).find(({ cursor_id }) => cursor_id === cursor);
      t.is(Buffer.from(at?.buffer ?? []).toString(), `${Math.floor(n / 100)}/${n % 100}`);
    }
    t.deepEqual(store.many, supports_add_many ? [10, 10] : []);
  });

  test(`an Add shared by many calls has ${supports_add_many ? 'more than' : 'at most'} batch_limit items, for ${by}`, async (t) => {
    const { store, producer } = await startProducer(t, supports_add_many);
    const release = holdReplies(store);
    const first = producer.enqueue(item('first'));
    await store.until(() => store.adds.length === 1, 'the first request has arrived');
    const enqueued = Array.from({ length: 250 }, (_, n) => producer.enqueue(item(`${n}`)));
    release();
    await Promise.all([first, ...enqueued]);
    t.is(store.adds.length, supports_add_many ? 2 : 4);
    const { queue_id } = await first;
    const texts = store.texts(queue_id).slice(-enqueued.length);
    t.deepEqual(
      texts.sort((one, other) => Number(one) - Number(other)),
      enqueued.map((_, n) => `${n}`),
    );
  });
}

test('single unkeyed items stick to one queue until the batch is full', async (t) => {
  const { store, producer } = await startProducer(t, true);
  const release = holdReplies(store);
  const first = producer.enqueue(item('first'));
  await store.until(() => store.adds.length === 1, 'the first request has arrived');
  const enqueued = Array.from({ length: 150 }, (_, n) => producer.enqueue({ ...item(`${n}`), uin: 0n }));
  release();
  await first;
  const queues = (await Promise.all(enqueued)).map(({ queue_id }) => queue_id);
  t.is(new Set(queues.slice(0, 100)).size, 1, 'the first batch_limit (100) items share a queue');
  t.is(new Set(queues.slice(100)).size, 1, 'the remaining items also share one queue, chosen at random');
});

test('unkeyed items keep runs of batch_limit when every queue has an open batch', async (t) => {
  const { store, producer } = await startProducer(t, true);
  const enqueued = Array.from({ length: 2_900 }, (_, n) => producer.enqueue({ ...item(`${n}`), uin: 0n }));
  const queues = (await Promise.all(enqueued)).map(({ queue_id }) => queue_id);
  t.true(queues.every((queue_id, n) => n % 100 === 0 || queue_id === queues[n - 1]));
  t.true(new Set(queues).size > 2);
  t.true(store.adds.length < 29, 'runs for one queue share an Add');
});

test('items with a key in the same queue do not change the length of a run', async (t) => {
  const { producer } = await startProducer(t, true);
  const keyless = Array.from({ length: 1_000 }, (_, n) => {
    const keyed = producer.enqueue(item('keyed', n));
    return producer.enqueue({ ...item(`${n}`), uin: 0n }).finally(() => keyed);
  });
  const queues = (await Promise.all(keyless)).map(({ queue_id }) => queue_id);
  t.true(queues.every((queue_id, n) => n % 100 === 0 || queue_id === queues[n - 1]));
  t.true(new Set(queues).size > 1);
});

test('unkeyed items switch queue when the batch reaches its byte limit', async (t) => {
  const { store, producer } = await startProducer(t, true, { topic: { items_byte_size_limit: 10_000 } });
  const release = holdReplies(store);
  const first = producer.enqueue(item('first'));
  await store.until(() => store.adds.length === 1, 'the first request has arrived');
  const large = { ...item('x'.repeat(4_000)), uin: 0n };
  const enqueued = Array.from({ length: 80 }, () => producer.enqueue(large));
  release();
  await first;
  const queues = new Set((await Promise.all(enqueued)).map(({ queue_id }) => queue_id));
  t.true(queues.size > 2, `${queues.size} queues`);
});

test('sequential unkeyed items spread over all queues', async (t) => {
  const { producer } = await startProducer(t, true);
  const queues = new Set<number>();
  for (let n = 0; n < 200 && queues.size < 10; n += 1) {
    queues.add((await producer.enqueue({ ...item(`${n}`), uin: 0n })).queue_id);
  }
  t.is(queues.size, 10);
});

test('sends a full request without waiting for the previous reply', async (t) => {
  const { store, producer } = await startProducer(t, true);
  const release = holdReplies(store);
  const enqueued = [producer.enqueue(item('first'))];
  await store.until(() => store.adds.length === 1, 'the first request has arrived');
  for (let n = 0; n < 3_000; n += 1) enqueued.push(producer.enqueue(item(`${n}`, n)));
  await store.until(() => store.many.length === 1, 'the second request has arrived');
  release();
  await Promise.all(enqueued);
  t.is(store.many.length, 1);
});

test('large items of separate calls share Adds of at most 512 KiB', async (t) => {
  const { store, producer } = await startProducer(t, true);
  const large = item('x'.repeat(64 * 1024));
  await Promise.all(Array.from({ length: 20 }, () => producer.enqueue(large)));
  t.deepEqual(
    store.adds.map(({ request }) => request.items.length),
    [7, 7, 6],
  );
});

test('hung requests do not block other calls', async (t) => {
  const { store, producer } = await startProducer(t, true);
  store.addFault = ({ items }) => (Buffer.from(items[0]?.buffer ?? []).toString() === 'stuck' ? 'silence' : null);
  const aborted = new AbortController();
  const stuck: Promise<unknown>[] = [];
  for (let n = 0; n < 4; n += 1) {
    stuck.push(producer.enqueue(item('stuck', n), { signal: aborted.signal }));
    await store.until(() => store.adds.length === 2 * n + 1, 'the hanging Add has arrived');
    t.truthy(await producer.enqueue(item(`${n}`, n)));
  }
  aborted.abort();
  const outcomes = await Promise.allSettled(stuck);
  t.true(outcomes.every(({ status }) => status === 'rejected'));
});

test('a call to many queues adds only one listener to its abort signal, and removes it', async (t) => {
  const { store, producer } = await startProducer(t, true);
  const release = holdReplies(store);
  const { signal } = new AbortController();
  const items = Array.from({ length: 100 }, (_, n) => item(`${n}`, n));
  const enqueued = producer.enqueueAll(items, { signal });
  await store.until(() => store.adds.length > 0, 'the request has arrived');
  t.is(getEventListeners(signal, 'abort').length, 1);
  release();
  await enqueued;
  t.is(getEventListeners(signal, 'abort').length, 0);
});

test('sends a single item at once, as a plain Add', async (t) => {
  const { store, producer } = await startProducer(t, true);
  await producer.enqueue(item('a'));
  t.is(store.adds.length, 1);
  t.deepEqual(store.many, []);
});

test('resends each Add of an AddMany to the new master after a failover', async (t) => {
  const { store, producer, storedTexts } = await startProducer(t, true);
  const before = storedTexts().length;
  store.master = 2;
  const results = await producer.enqueueAll(Array.from({ length: 100 }, (_, n) => item(`${n}`, n)));
  t.true(results.every(({ placement }) => placement !== undefined));
  t.is(storedTexts().length, before + 100);
});

test('falls back to plain Adds without duplicates if the server stops supporting AddMany', async (t) => {
  const { store, producer, storedTexts } = await startProducer(t, true);
  const before = storedTexts().length;
  store.supports_add_many = false;
  const results = await producer.enqueueAll(Array.from({ length: 100 }, (_, n) => item(`${n}`, n)));
  t.true(results.every(({ placement }) => placement !== undefined));
  t.is(storedTexts().length, before + 100);
});

test('an aborted call withdraws its unsent item and leaves the others in the batch', async (t) => {
  const { store, producer, storedTexts } = await startProducer(t, true);
  const release = holdReplies(store);
  const in_flight = [producer.enqueue(item('a'))];
  await store.until(() => store.adds.length === 1, 'the first request has arrived');
  in_flight.push(producer.enqueue(item('b')));
  const [abort_unsent, abort_sent] = [new AbortController(), new AbortController()];
  const aborted = producer.enqueue(item('c'), { signal: abort_unsent.signal });
  in_flight.push(producer.enqueue(item('d')));
  abort_unsent.abort();
  like(t, await t.throwsAsync(aborted, { instanceOf: EnqueueError }), { code: 'ABORTED', outcome_unknown: false });
  release();
  await Promise.all(in_flight);
  const texts = storedTexts().filter((text) => text.length === 1);
  t.deepEqual(texts.sort(), ['a', 'b', 'd']);
  const releaseAgain = holdReplies(store);
  const seen = store.adds.length;
  const gone = producer.enqueue(item('e'), { signal: abort_sent.signal });
  await store.until(() => store.adds.length > seen, 'the item has been sent');
  abort_sent.abort();
  like(t, await t.throwsAsync(gone, { instanceOf: EnqueueError }), { code: 'ABORTED', outcome_unknown: true });
  releaseAgain();
});

test('with a batch delay, an Add waits until it is half full or flushed', async (t) => {
  const topic = { producer_batch_delay_time_ms: TEST_TIMEOUT_MS, batch_limit: 10 };
  const { store, global_config_path } = await deploy(t, { topic });
  const producer = new Producer({ global_config_path, ...limits });
  t.teardown(() => producer.close());
  const half = Promise.all([...'abcde'].map((text) => producer.enqueue(item(text))));
  await half;
  t.deepEqual(store.texts(0), [...'abcde']);
  const single = producer.enqueue(item('f'));
  await new Promise((resolve) => setImmediate(resolve));
  t.deepEqual(store.texts(0), [...'abcde']);
  await producer.flush();
  await single;
  t.deepEqual(store.texts(0), [...'abcdef']);
});

test('a rejected item does not fail other calls in its batch', async (t) => {
  const { store, producer } = await startProducer(t, true);
  store.addFault = ({ items }) => {
    return items.some(({ buffer }) => Buffer.from(buffer).toString() === 'wrong') ? { result: RetCode.ARG } : null;
  };
  const outcomes = await Promise.allSettled(['a', 'wrong', 'b'].map((text) => producer.enqueue(item(text))));
  t.deepEqual(
    outcomes.map(({ status }) => status),
    ['fulfilled', 'rejected', 'fulfilled'],
  );
});

test('an item that was certainly not stored gets a new sequence number on retry', async (t) => {
  const { store, producer } = await startProducer(t, false);
  store.addFault = () => {
    store.addFault = () => null;
    return { result: RetCode.NO_MASTER };
  };
  store.master = null;
  const enqueued = producer.enqueue(item('a'));
  await store.until(() => store.adds.length >= 3, 'three Adds have found no master');
  store.master = 0;
  await enqueued;
  const numbers = store.adds.map(({ request }) => request.sequence_runs[0]?.first);
  t.not(numbers.at(-1), numbers[0]);
});

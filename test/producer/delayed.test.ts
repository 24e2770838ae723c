import test, { type ExecutionContext } from 'ava';
import { Producer, type ProducerOptions } from '../../src/ts/producer/producer.js';
import { WIRE_CURSOR_NONE } from '../../src/ts/protocol/limits.js';
import { decode } from '../../src/ts/protocol/messages.js';
import { EnqueueError } from '../../src/ts/store_client/enqueue_error.js';
import { deploy } from '../support/deployment.js';
import { like } from '../support/like.js';

async function startProducer(t: ExecutionContext, options: Partial<ProducerOptions> = {}) {
  const deployed = await deploy(t);
  deployed.store.delaying = true;
  deployed.store.sequencing = true;
  const { global_config_path } = deployed;
  const producer = new Producer({ global_config_path, connect_timeout_ms: 5_000, ...options });
  t.teardown(() => producer.close());
  return { ...deployed, producer };
}

function item(text: string, when: { readonly delay_ms?: number; readonly deliver_at?: Date } = {}) {
  return { pub_id: 1, handle_id: 2, uin: 5n, buffer: text, ...when };
}

test('sends delayed items in a separate Add, with their sequence numbers', async (t) => {
  const { producer, store } = await startProducer(t);
  const results = await producer.enqueueAll([
    item('now'),
    item('later', { delay_ms: 50 }),
    item('at a time', { deliver_at: new Date(77) }),
    item('now too', { delay_ms: 0 }),
  ]);
  t.deepEqual(
    results.map(({ placement }) => placement?.cursor),
    [1n, WIRE_CURSOR_NONE, WIRE_CURSOR_NONE, 2n],
  );
  t.deepEqual(store.texts(0), ['now', 'now too']);
  const request = store.adds.find((add) => add.request.delayed_items.length > 0)?.request;
  t.deepEqual(request?.items, []);
  like(t, request?.delayed_items[0], { delay_ms: 50n, deliver_at_ms: 0n, sequence: 2n });
  like(t, request?.delayed_items[1], { delay_ms: 0n, deliver_at_ms: 77n, sequence: 3n });
  t.is(request?.producer_id, store.adds[0]?.request.producer_id);
  const texts = request?.delayed_items.map((each) => Buffer.from(decode('QItem', each.item).buffer).toString());
  t.deepEqual(texts, ['later', 'at a time']);
});

test('fails with UNSUPPORTED if the store lacks delayed delivery', async (t) => {
  const { producer, store } = await startProducer(t);
  store.delaying = false;
  const error = await t.throwsAsync(producer.enqueue(item('later', { delay_ms: 50 })), { instanceOf: EnqueueError });
  like(t, error, { code: 'UNSUPPORTED', outcome_unknown: false, retryable: false });
  t.deepEqual(store.texts(0), []);
  await producer.enqueue(item('now'));
  t.deepEqual(store.texts(0), ['now']);
});

test('retries a delayed item with the same due time', async (t) => {
  const { producer, store } = await startProducer(t);
  await producer.enqueue(item('now'));
  let failures = 1;
  store.addFault = () => {
    failures -= 1;
    return failures < 0 ? null : { result: -10318 };
  };
  await producer.enqueue(item('later', { deliver_at: new Date(77) }));
  const [first, second] = store.adds.flatMap(({ request }) => request.delayed_items);
  t.truthy(first);
  t.deepEqual(second, first);
});

test('rejects an invalid delay_ms or deliver_at', async (t) => {
  const { producer, store } = await startProducer(t);
  for (const when of [
    { delay_ms: -1 },
    { delay_ms: 0.5 },
    { delay_ms: 400 * 24 * 3_600_000 },
    { deliver_at: new Date(Number.NaN) },
    { delay_ms: 1, deliver_at: new Date(1) },
  ]) {
    await t.throwsAsync(producer.enqueue(item('a', when)), {
      instanceOf: EnqueueError,
      message: /delay_ms|deliver_at/,
    });
  }
  t.is(store.adds.length, 0);
});

test('rejects a deliver_at too far ahead before it joins a batch', async (t) => {
  const { producer, store } = await startProducer(t);
  const error = await t.throwsAsync(producer.enqueue(item('never', { deliver_at: new Date('2999-01-01') })));
  like(t, error, { ret: -2, outcome_unknown: false });
  t.deepEqual(store.adds, []);
});

/**
 * How a consumer passes items to handlers, against a fake store. The window is the set of items that are fetched but
 * not acknowledged. A store "rewinds" when it moves its cursors back and delivers items again, as after a failover.
 */
import { readFileSync } from 'node:fs';
import test from 'ava';
import { consumer_events } from '../../../src/ts/consumer/events.js';
import type { BatchHandler, HandlerContext } from '../../../src/ts/consumer/handler.js';
import { PhxError } from '../../../src/ts/errors.js';
import { createConsumer, gate, textOf, WITH_RETRIES } from '../../support/consumers.js';
import { fastPollingQueue } from '../../support/deployment.js';
import { queueItem } from '../../support/items.js';
import { like } from '../../support/like.js';

const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

test('handles later fetches while a slow item runs, and acknowledges only the items before it', async (t) => {
  const slow = gate();
  const seen: string[] = [];
  const { consumer, store } = await createConsumer(
    t,
    async (item) => {
      if (textOf(item) === 'slow') await slow.opened;
      seen.push(textOf(item));
      return 'OK';
    },
    { topic: { batch_limit: 2 } },
  );
  store.put(0, [queueItem('a', 1n), queueItem('slow', 7n), queueItem('b', 1n), queueItem('c', 7n), queueItem('d', 2n)]);
  consumer.start();
  await store.until(() => store.acknowledged(0) === 1 && seen.length === 3, 'the others are handled');
  t.deepEqual(seen, ['a', 'b', 'd']);
  slow.open();
  await store.until(() => store.acknowledged(0) === 5, 'all are acknowledged');
  t.deepEqual(seen, ['a', 'b', 'd', 'slow', 'c']);
});

test('fetches no more than in_flight_items_max', async (t) => {
  const held = gate();
  let handled = 0;
  const { consumer, store } = await createConsumer(
    t,
    async () => {
      await held.opened;
      handled += 1;
      return 'OK';
    },
    { topic: { batch_limit: 4 } },
    { in_flight_items_max: 10, handlers_concurrent_max: 100 },
  );
  store.put(
    0,
    Array.from({ length: 30 }, (_, n) => queueItem(`${n}`)),
  );
  consumer.start();
  const last = (): bigint => store.gets.at(-1)?.next_cursor_id ?? 0n;
  await store.until(() => last() >= 9n && last() < 1_000n, 'the window is full');
  for (let n = 0; n < 200; n += 1) await turn();
  t.true(store.gets.every(({ next_cursor_id }) => next_cursor_id > 1_000n || next_cursor_id <= 10n));
  held.open();
  await store.until(() => store.acknowledged(0) === 30, 'all are acknowledged');
  t.is(handled, 30);
});

test('does not rerun in-flight items when the store rewinds', async (t) => {
  const held = gate();
  const seen: string[] = [];
  const { consumer, store } = await createConsumer(t, async (item) => {
    seen.push(textOf(item));
    await held.opened;
    return 'OK';
  });
  store.put(0, [queueItem('a', 1n), queueItem('b', 2n)]);
  consumer.start();
  await store.until(() => seen.length === 2, 'both handlers are running');
  store.rewind(0);
  const gets = store.gets.length;
  await store.until(() => store.gets.length > gets + 3, 'the items were fetched again');
  t.deepEqual(seen, ['a', 'b']);
  held.open();
  await store.until(() => store.acknowledged(0) === 2, 'both are acknowledged');
  t.deepEqual(seen, ['a', 'b']);
});

test('recovers from a rewind of the store while the window is full', async (t) => {
  const held = gate();
  const seen: string[] = [];
  const { consumer, store } = await createConsumer(
    t,
    async (item) => {
      seen.push(textOf(item));
      await held.opened;
      return 'OK';
    },
    {},
    { in_flight_items_max: 2 },
  );
  store.put(0, [queueItem('a', 1n), queueItem('b', 2n), queueItem('c', 3n)]);
  consumer.start();
  await store.until(() => seen.length === 2, 'the window is full');
  store.rewind(0);
  const gets = store.gets.length;
  await store.until(() => store.gets.length > gets + 1, 'the consumer has seen the rewind');
  held.open();
  await store.until(() => store.acknowledged(0) === 3, 'all are acknowledged');
  t.deepEqual(seen, ['a', 'b', 'c']);
});

test('replays a key in order up to its newest item when the store has lost acknowledgements', async (t) => {
  const slow = gate();
  const seen: string[] = [];
  const { consumer, store } = await createConsumer(t, async (item) => {
    if (textOf(item) === 'slow') await slow.opened;
    seen.push(textOf(item));
    return 'OK';
  });
  store.put(0, [queueItem('old', 7n), queueItem('slow', 8n), queueItem('new', 7n), queueItem('after', 8n)]);
  consumer.start();
  await store.until(
    () => store.acknowledged(0) === 1 && seen.length === 2,
    'the slow item blocks further acknowledgements',
  );
  store.rewind(0, 0n);
  await store.until(() => seen.length === 4, 'the key is handled once more');
  slow.open();
  await store.until(() => store.acknowledged(0) === 4, 'all are acknowledged');
  t.deepEqual(
    seen.filter((text) => text === 'old' || text === 'new'),
    ['old', 'new', 'old', 'new'],
  );
  t.deepEqual(seen.slice(4), ['slow', 'slow', 'after'], 'an item that had not started is handled only once');
});

test('never runs an item without a key concurrently with its own redelivery', async (t) => {
  const held = gate();
  let [running, running_max] = [0, 0];
  const seen: string[] = [];
  const { consumer, store } = await createConsumer(
    t,
    async (item) => {
      running += 1;
      running_max = Math.max(running_max, running);
      seen.push(textOf(item));
      if (textOf(item) === 'held') await held.opened;
      running -= 1;
      return 'OK';
    },
    {},
    { handlers_concurrent_max: 10 },
  );
  store.put(0, [queueItem('first'), queueItem('held')]);
  consumer.start();
  await store.until(() => store.acknowledged(0) === 1 && seen.length === 2, 'one is acknowledged, the other one runs');
  store.rewind(0, 0n);
  await store.until(() => seen.length === 3, 'the first item is redelivered');
  for (let n = 0; n < 50; n += 1) await turn();
  t.deepEqual(seen, ['first', 'held', 'first']);
  held.open();
  await store.until(() => store.acknowledged(0) === 2, 'both are acknowledged');
  t.deepEqual(seen, ['first', 'held', 'first', 'held']);
  t.is(running_max, 2);
});

test('with on_error hold, blocks the key of a failed item while other keys continue', async (t) => {
  const seen: string[] = [];
  const { consumer, store } = await createConsumer(
    t,
    async (item, { attempt }) => {
      seen.push(`${textOf(item)} ${attempt}`);
      return textOf(item) === 'a' && attempt < 3 ? 'ERROR' : 'OK';
    },
    WITH_RETRIES,
    { on_error: 'hold' },
  );
  store.put(0, [queueItem('a', 7n), queueItem('b', 7n), queueItem('c', 8n)]);
  consumer.start();
  await store.until(() => store.acknowledged(0) === 3, 'all are acknowledged');
  t.deepEqual(seen, ['a 1', 'c 1', 'a 2', 'a 3', 'b 1']);
  t.is(store.adds.length, 0);
});

test('with on_error hold, dead-letters an item at the end of its retry chain and unblocks its key', async (t) => {
  const seen: string[] = [];
  const { consumer, store, dead_letter_path } = await createConsumer(
    t,
    async (item, { attempt }) => {
      seen.push(`${textOf(item)} ${attempt}`);
      return textOf(item) === 'a' ? 'ERROR' : 'OK';
    },
    WITH_RETRIES,
    { on_error: 'hold' },
  );
  store.put(0, [queueItem('a', 7n), queueItem('b', 7n)]);
  consumer.start();
  await store.until(() => store.acknowledged(0) === 2, 'both are acknowledged');
  t.deepEqual(seen, ['a 1', 'a 2', 'a 3', 'b 1']);
  const letter: unknown = JSON.parse(readFileSync(dead_letter_path, 'utf8'));
  like(t, letter, { cursor_id: '1', count: 2 });
});

test('passes a fetch to a batch handler, applies its per-item results, and keeps the order of keys', async (t) => {
  const seen: string[] = [];
  const batch: BatchHandler = async (items, context) => {
    seen.push(items.map(textOf).join(' '));
    context.updateBuffer(0, Buffer.from('changed'));
    return items.map((item) => (textOf(item) === 'b' ? 'ERROR' : 'OK'));
  };
  const { consumer, store } = await createConsumer(
    t,
    async (item) => {
      await turn();
      seen.push(`alone ${textOf(item)}`);
      return 'OK';
    },
    WITH_RETRIES,
    { batch_handlers: { 2: batch } },
  );
  const forBatch = (text: string, uin: bigint) => {
    const item = queueItem(text, uin);
    if (item.meta !== undefined) item.meta.handle_id = 2;
    return item;
  };
  store.put(0, [queueItem('x', 5n), forBatch('a', 5n), forBatch('b', 6n), queueItem('y', 6n), forBatch('c', 6n)]);
  consumer.start();
  await store.until(() => store.acknowledged(0) === 5 && store.items(1).length > 0, 'all are acknowledged');
  t.deepEqual(seen.slice(0, 4), ['alone x', 'a b', 'alone y', 'c']);
  t.deepEqual(store.texts(1)[0], 'b');
});

test('fails the whole batch if its handler returns too few results', async (t) => {
  const { consumer, store, lines } = await createConsumer(t, async () => 'OK', WITH_RETRIES, {
    batch_handlers: { 1: async (items) => (items[0]?.count === 0 ? ['OK'] : 'OK') },
  });
  store.put(0, [queueItem('a'), queueItem('b')]);
  consumer.start();
  await store.until(() => store.acknowledged(0) === 2, 'both are acknowledged');
  t.is(store.items(1).length, 2);
  t.is(lines.filter((line) => line.startsWith('error: item')).length, 2);
});

test('resends the items of a rejected retry batch one by one, and dead-letters only the bad one', async (t) => {
  const { consumer, store } = await createConsumer(
    t,
    async (_item, { attempt }) => (attempt === 1 ? 'ERROR' : 'OK'),
    WITH_RETRIES,
  );
  // Simulates a store whose size limit is lower than the consumer's.
  store.addFault = ({ items }) => (items.some(({ buffer }) => buffer.length > 5) ? { result: 10108 } : null);
  store.put(0, [queueItem('a', 1n), queueItem('too large', 1n), queueItem('b', 1n)]);
  consumer.start();
  await store.until(() => store.acknowledged(0) === 3 && store.acknowledged(1) === 2, 'the retries are done');
  t.deepEqual(store.texts(1), ['a', 'b']);
  t.is(consumer.stats.counts.dead_letters, 1);
});

test('signals a handler at its deadline, and still accepts its result within the grace', async (t) => {
  const reasons: unknown[] = [];
  const { consumer, store } = await createConsumer(
    t,
    async (_item, { signal, deadline_at_ms }) => {
      t.true(deadline_at_ms - Date.now() <= 20);
      await new Promise((resolve) => signal.addEventListener('abort', resolve));
      reasons.push(signal.reason);
      return 'OK';
    },
    {},
    { handler_deadline_ms: 20, handler_grace_ms: 60_000 },
  );
  store.put(0, [queueItem('a')]);
  consumer.start();
  await store.until(() => store.acknowledged(0) === 1, 'the item is acknowledged');
  const [reason] = reasons;
  t.true(reason instanceof PhxError && reason.code === 'HANDLER_DEADLINE');
  t.is(consumer.stats.counts.errors, 0);
});

test('keeps the signal when a context is copied', async (t) => {
  const copies: HandlerContext[] = [];
  const { consumer, store } = await createConsumer(t, async (_item, context) => {
    const copy = { ...context };
    t.is(copy.signal, context.signal);
    copies.push(copy);
    return 'OK';
  });
  store.put(0, [queueItem('a')]);
  consumer.start();
  await store.until(() => store.acknowledged(0) === 1, 'the item is acknowledged');
  const location = { topic_id: 1000, consumer_group_id: 1, store_id: 1, queue_id: 0, fence_token: 0n };
  like(t, copies[0], { ...location, cursor_id: 1n, attempt: 1 });
  t.false(copies[0]?.signal.aborted);
});

test('retries the item of a hung in-process handler, and blocks its key until the handler ends', async (t) => {
  const held = gate();
  const seen: string[] = [];
  const { consumer, store } = await createConsumer(
    t,
    async (item, { attempt }) => {
      seen.push(textOf(item));
      if (textOf(item) === 'hang' && attempt === 1) await held.opened;
      return 'OK';
    },
    WITH_RETRIES,
    { handler_deadline_ms: 10, handler_grace_ms: 10 },
  );
  store.put(0, [queueItem('hang', 7n), queueItem('b', 7n), queueItem('c', 8n)]);
  consumer.start();
  await store.until(() => store.acknowledged(1) === 1 && store.acknowledged(0) === 1, 'the retry is acknowledged');
  t.deepEqual([...seen].sort(), ['c', 'hang', 'hang']);
  t.regex(consumer.not_ready_reason ?? '', /a handler hangs.*: item 1 of queue 1\/1\/0/);
  held.open();
  await store.until(() => store.acknowledged(0) === 3, 'the key is unblocked');
  t.is(consumer.not_ready_reason, null);
  t.is(seen.at(-1), 'b');
});

test('publishes events for handled, retried and dead-lettered items while there are subscribers', async (t) => {
  const events: string[] = [];
  const assigned: number[] = [];
  const ends = [
    consumer_events.assign.subscribe(({ queues }) => assigned.push(queues.length)),
    consumer_events.handle_end.subscribe(({ uin, result, attempt }) => events.push(`${uin} ${result} ${attempt}`)),
    consumer_events.retry.subscribe(({ uin }) => events.push(`${uin} retried`)),
    consumer_events.dead_letter.subscribe(({ uin, ret }) => events.push(`${uin} dead ${ret}`)),
  ];
  // The other tests of this file run concurrently, so a unique key identifies this test's events.
  const { consumer, store } = await createConsumer(t, async () => 'ERROR', {
    queue_infos: [fastPollingQueue(1, '0'), fastPollingQueue(2, '1')],
    pubs: [{ pub_id: 1, queue_info_ids: [1, 2], consumer_group_ids: [1] }],
  });
  store.put(0, [queueItem('a', 4711n)]);
  consumer.start();
  await store.until(() => store.acknowledged(1) === 1, 'the retry is acknowledged');
  for (const end of ends) end();
  t.false(consumer_events.retry.active);
  t.is(consumer_events.retry.name, 'phxqueue:consumer:retry');
  const own = events.filter((line) => line.startsWith('4711'));
  t.true(assigned.includes(2));
  t.deepEqual(own, ['4711 ERROR 1', '4711 retried', '4711 ERROR 2', '4711 dead -10109']);
});

test('with on_error hold, frees the concurrency slot and the batch handler while an item waits for its retry', async (t) => {
  const seen = new Set<string>();
  const attempts: string[] = [];
  // Each of these items fails until a later item has run. If it blocked that item, it would become a dead letter.
  const needs: Readonly<Record<string, string>> = { a: 'b', c: 'e' };
  const outcomeOf = (text: string, attempt: number) => {
    seen.add(text);
    attempts.push(`${text} ${attempt}`);
    return seen.has(needs[text] ?? text) ? 'OK' : 'ERROR';
  };
  const batch: BatchHandler = async (items) => items.map((item) => outcomeOf(textOf(item), item.count + 1));
  // On a stalled event loop, the pauses of two retries can end before the next item has had its turn.
  const queue_infos = [fastPollingQueue(1, '0'), fastPollingQueue(2, '1', { count: 7 })];
  const { consumer, store } = await createConsumer(
    t,
    async (item, { attempt }) => outcomeOf(textOf(item), attempt),
    { ...WITH_RETRIES, queue_infos, topic: { batch_limit: 2 } },
    { on_error: 'hold', handlers_concurrent_max: 1, batch_handlers: { 2: batch } },
  );
  const forBatch = (text: string, uin: bigint) => {
    const item = queueItem(text, uin);
    if (item.meta !== undefined) item.meta.handle_id = 2;
    return item;
  };
  const items = [queueItem('a', 1n), queueItem('b', 2n), forBatch('c', 3n), forBatch('d', 4n), forBatch('e', 4n)];
  store.put(0, items);
  consumer.start();
  await store.until(() => store.acknowledged(0) === 5, 'all are acknowledged');
  t.is(consumer.stats.counts.dead_letters, 0, attempts.join(', '));
});

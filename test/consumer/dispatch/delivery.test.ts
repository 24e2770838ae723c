import { readFileSync } from 'node:fs';
import test from 'ava';
import { consumer_events } from '../../../src/ts/consumer/events.js';
import type { BatchHandler, HandlerContext } from '../../../src/ts/consumer/handler.js';
import { PhxError } from '../../../src/ts/errors.js';
import { gate, prepare, textOf, WITH_RETRIES } from '../../support/consumers.js';
import { quickQueue } from '../../support/deployment.js';
import { queueItem } from '../../support/items.js';

const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

test('later fetches are handled while a slow key of an earlier one runs, and only what lies before it is acknowledged', async (t) => {
  const slow = gate();
  const seen: string[] = [];
  const { consumer, store } = await prepare(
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

test('no more is fetched than may be in flight', async (t) => {
  const held = gate();
  let handled = 0;
  const { consumer, store } = await prepare(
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

test('a store that starts again further back makes nothing run twice that is in flight', async (t) => {
  const held = gate();
  const seen: string[] = [];
  const { consumer, store } = await prepare(t, async (item) => {
    seen.push(textOf(item));
    await held.opened;
    return 'OK';
  });
  store.put(0, [queueItem('a', 1n), queueItem('b', 2n)]);
  consumer.start();
  await store.until(() => seen.length === 2, 'both run');
  store.rewind(0);
  const gets = store.gets.length;
  await store.until(() => store.gets.length > gets + 3, 'they were fetched again');
  t.deepEqual(seen, ['a', 'b']);
  held.open();
  await store.until(() => store.acknowledged(0) === 2, 'both are acknowledged');
  t.deepEqual(seen, ['a', 'b']);
});

test('a store that starts again further back goes on although the window is full', async (t) => {
  const held = gate();
  const seen: string[] = [];
  const { consumer, store } = await prepare(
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
  await store.until(() => store.gets.length > gets + 1, 'the consumer has heard of it');
  held.open();
  await store.until(() => store.acknowledged(0) === 3, 'all are acknowledged');
  t.deepEqual(seen, ['a', 'b', 'c']);
});

test('where acknowledgements were lost, a key goes on from an earlier item in order, to its newest', async (t) => {
  const slow = gate();
  const seen: string[] = [];
  const { consumer, store } = await prepare(t, async (item) => {
    if (textOf(item) === 'slow') await slow.opened;
    seen.push(textOf(item));
    return 'OK';
  });
  store.put(0, [queueItem('old', 7n), queueItem('slow', 8n), queueItem('new', 7n), queueItem('after', 8n)]);
  consumer.start();
  await store.until(() => store.acknowledged(0) === 1 && seen.length === 2, 'the slow one holds the others back');
  store.rewind(0, 0n);
  await store.until(() => seen.length === 4, 'the key is handled once more');
  slow.open();
  await store.until(() => store.acknowledged(0) === 4, 'all are acknowledged');
  t.deepEqual(
    seen.filter((text) => text === 'old' || text === 'new'),
    ['old', 'new', 'old', 'new'],
  );
  t.deepEqual(seen.slice(4), ['slow', 'slow', 'after'], 'what was not begun is handled once');
});

test('an item without a key never runs twice at the same time', async (t) => {
  const held = gate();
  let [running, running_max] = [0, 0];
  const seen: string[] = [];
  const { consumer, store } = await prepare(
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
  await store.until(() => seen.length === 3, 'the first one comes again');
  for (let n = 0; n < 50; n += 1) await turn();
  t.deepEqual(seen, ['first', 'held', 'first']);
  held.open();
  await store.until(() => store.acknowledged(0) === 2, 'both are acknowledged');
  t.deepEqual(seen, ['first', 'held', 'first', 'held']);
  t.is(running_max, 2);
});

test('a key that holds waits for the item that failed, others go on', async (t) => {
  const seen: string[] = [];
  const { consumer, store } = await prepare(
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

test('an item that holds its key becomes a dead letter at the end of its chain, and the key goes on', async (t) => {
  const seen: string[] = [];
  const { consumer, store, dead_letter_path } = await prepare(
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
  t.like(letter, { cursor_id: '1', count: 2 });
});

test('a batch handler gets a fetch at once, its results count one by one, and keys keep their order', async (t) => {
  const seen: string[] = [];
  const batch: BatchHandler = async (items, context) => {
    seen.push(items.map(textOf).join(' '));
    context.updateBuffer(0, Buffer.from('changed'));
    return items.map((item) => (textOf(item) === 'b' ? 'ERROR' : 'OK'));
  };
  const { consumer, store } = await prepare(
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

test('a batch handler that returns too few results fails as a whole', async (t) => {
  const { consumer, store, lines } = await prepare(t, async () => 'OK', WITH_RETRIES, {
    batch_handlers: { 1: async (items) => (items[0]?.count === 0 ? ['OK'] : 'OK') },
  });
  store.put(0, [queueItem('a'), queueItem('b')]);
  consumer.start();
  await store.until(() => store.acknowledged(0) === 2, 'both are acknowledged');
  t.is(store.items(1).length, 2);
  t.is(lines.filter((line) => line.startsWith('error: item')).length, 2);
});

test('items that a store refuses together are sent one by one, and cost each other nothing', async (t) => {
  const { consumer, store } = await prepare(
    t,
    async (_item, { attempt }) => (attempt === 1 ? 'ERROR' : 'OK'),
    WITH_RETRIES,
  );
  // A store whose limit is lower than that of the consumer.
  store.addFate = ({ items }) => (items.some(({ buffer }) => buffer.length > 5) ? { result: 10108 } : null);
  store.put(0, [queueItem('a', 1n), queueItem('too large', 1n), queueItem('b', 1n)]);
  consumer.start();
  await store.until(() => store.acknowledged(0) === 3 && store.acknowledged(1) === 2, 'the retries are done');
  t.deepEqual(store.texts(1), ['a', 'b']);
  t.is(consumer.figures.counts.dead_letters, 1);
});

test('at its deadline a handler is told; what it returns then still counts', async (t) => {
  const reasons: unknown[] = [];
  const { consumer, store } = await prepare(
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
  await store.until(() => store.acknowledged(0) === 1, 'it is acknowledged');
  const [reason] = reasons;
  t.true(reason instanceof PhxError && reason.code === 'HANDLER_DEADLINE');
  t.is(consumer.figures.counts.errors, 0);
});

test('a context can be copied, with its signal', async (t) => {
  const copies: HandlerContext[] = [];
  const { consumer, store } = await prepare(t, async (_item, context) => {
    const copy = { ...context };
    t.is(copy.signal, context.signal);
    copies.push(copy);
    return 'OK';
  });
  store.put(0, [queueItem('a')]);
  consumer.start();
  await store.until(() => store.acknowledged(0) === 1, 'it is acknowledged');
  const place = { topic_id: 1000, consumer_group_id: 1, store_id: 1, queue_id: 0, fence_token: 0n };
  t.like(copies[0], { ...place, cursor_id: 1n, attempt: 1 });
  t.false(copies[0]?.signal.aborted);
});

test('a handler that hangs costs its item an attempt, and its key stands still in this process until it ends', async (t) => {
  const held = gate();
  const seen: string[] = [];
  const { consumer, store } = await prepare(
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
  await store.until(() => store.acknowledged(1) === 1 && store.acknowledged(0) === 1, 'its retry is done');
  t.deepEqual([...seen].sort(), ['c', 'hang', 'hang']);
  t.regex(consumer.obstacle ?? '', /hangs: item 1 of queue 1\/1\/0/);
  held.open();
  await store.until(() => store.acknowledged(0) === 3, 'the key goes on');
  t.is(consumer.obstacle, null);
  t.is(seen.at(-1), 'b');
});

test('events tell what happens to items, typed, and only while somebody listens', async (t) => {
  const told: string[] = [];
  const assigned: number[] = [];
  const ends = [
    consumer_events.assign.subscribe(({ queues }) => assigned.push(queues.length)),
    consumer_events.handle_end.subscribe(({ uin, result, attempt }) => told.push(`${uin} ${result} ${attempt}`)),
    consumer_events.retry.subscribe(({ uin }) => told.push(`${uin} retried`)),
    consumer_events.dead_letter.subscribe(({ uin, ret }) => told.push(`${uin} dead ${ret}`)),
  ];
  // Other tests of this file run beside this one: the key tells them apart.
  const { consumer, store } = await prepare(t, async () => 'ERROR', {
    queue_infos: [quickQueue(1, '0'), quickQueue(2, '1')],
    pubs: [{ pub_id: 1, queue_info_ids: [1, 2], consumer_group_ids: [1] }],
  });
  store.put(0, [queueItem('a', 4711n)]);
  consumer.start();
  await store.until(() => store.acknowledged(1) === 1, 'its retry is acknowledged');
  for (const end of ends) end();
  t.false(consumer_events.retry.active);
  t.is(consumer_events.retry.name, 'phxqueue:consumer:retry');
  const own = told.filter((line) => line.startsWith('4711'));
  t.true(assigned.includes(2));
  t.deepEqual(own, ['4711 ERROR 1', '4711 retried', '4711 ERROR 2', '4711 dead -10109']);
});

test('items that hold their keys leave their places, and their batches, to others', async (t) => {
  const seen = new Set<string>();
  const attempts: string[] = [];
  // Each waits for an item that comes behind it: without that it would fail until it is a dead letter.
  const needs: Readonly<Record<string, string>> = { a: 'b', c: 'e' };
  const outcomeOf = (text: string, attempt: number) => {
    seen.add(text);
    attempts.push(`${text} ${attempt}`);
    return seen.has(needs[text] ?? text) ? 'OK' : 'ERROR';
  };
  const batch: BatchHandler = async (items) => items.map((item) => outcomeOf(textOf(item), item.count + 1));
  const { consumer, store } = await prepare(
    t,
    async (item, { attempt }) => outcomeOf(textOf(item), attempt),
    { ...WITH_RETRIES, topic: { batch_limit: 2 } },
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
  t.is(consumer.figures.counts.dead_letters, 0, attempts.join(', '));
});

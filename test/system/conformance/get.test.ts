/**
 * Tests a store's replies to Get over raw HTTP. Each test checks one rule of docs/from-files/wire-protocol.md. In
 * titles, "prev" and "next" are the request's `prev_cursor_id`, the last item that the consumer acknowledges, and
 * `next_cursor_id`, the last item that it has received.
 */
import test from 'ava';
import { decode, encode } from '../../../src/ts/protocol/messages.js';
import { RetCode, TransportResult } from '../../../src/ts/protocol/ret_code.js';
import { NO_CURSOR, STORE_ID, TOPIC_ID, testItem } from '../../store/requests.js';
import { until } from '../../support/waiting.js';
import { acknowledging, QUEUES, SKIPPING_QUEUE, StoreUnderTest, texts } from './store_under_test.js';

const BYTES_MAX = 20_000;
let store: StoreUnderTest;

test.before(async () => {
  store = await StoreUnderTest.start({
    topic: { items_byte_size_limit: BYTES_MAX, store_make_cp_interval_s: 1, store_paxos_hold_log_count: 0 },
  });
});
test.after.always(() => store?.stop());

test.serial('a new consumer group starts at the oldest retained item', async (t) => {
  const queue = store.freshQueue();
  const first = await store.add(queue, 'a', 'b');
  const got = await store.get(queue, { consumer_group_id: 2 });
  t.deepEqual(texts(got), ['a', 'b']);
  t.is(got.prev_cursor_id, NO_CURSOR);
  t.is(got.next_cursor_id, first + 1n);
});

test.serial('an empty queue returns no items and no cursors', async (t) => {
  const got = await store.get(store.freshQueue());
  t.deepEqual([got.items.length, got.prev_cursor_id, got.next_cursor_id], [0, NO_CURSOR, NO_CURSOR]);
});

test.serial(
  "setting prev and next to a reply's next acknowledges its items, and an idle queue returns the same cursors",
  async (t) => {
    const queue = store.freshQueue();
    await store.add(queue, 'a', 'b');
    const got = await store.get(queue);
    const idle = await store.get(queue, acknowledging(got));
    t.deepEqual(
      [idle.items.length, idle.prev_cursor_id, idle.next_cursor_id],
      [0, got.next_cursor_id, got.next_cursor_id],
    );
    const resumed = await store.get(queue);
    t.deepEqual([resumed.items.length, resumed.prev_cursor_id], [0, got.next_cursor_id]);
  },
);

test.serial('limit is exact, also within the items of one Add', async (t) => {
  const queue = store.freshQueue();
  await store.add(queue, 'a', 'b', 'c');
  await store.add(queue, 'd');
  let got = await store.get(queue, { limit: 2 });
  t.deepEqual(texts(got), ['a', 'b']);
  got = await store.get(queue, { ...acknowledging(got), limit: 1 });
  t.deepEqual(texts(got), ['c']);
  got = await store.get(queue, { ...acknowledging(got), limit: 100 });
  t.deepEqual(texts(got), ['d']);
});

test.serial('a limit of 0 or less acknowledges but delivers nothing', async (t) => {
  for (const limit of [0, -1]) {
    const queue = store.freshQueue();
    await store.add(queue, 'a', 'b');
    const got = await store.get(queue, { limit: 1 });
    const acknowledged = await store.get(queue, { ...acknowledging(got), limit });
    t.is(acknowledged.items.length, 0);
    t.is(acknowledged.prev_cursor_id, got.next_cursor_id);
    t.deepEqual(texts(await store.get(queue)), ['b'], 'a new client resumes after the acknowledged item');
  }
});

test.serial('next advances without acknowledging, and prev can acknowledge part of the delivered items', async (t) => {
  const queue = store.freshQueue();
  const first = await store.add(queue, 'a', 'b', 'c', 'd');
  const got = await store.get(queue, { limit: 2 });
  const more = await store.get(queue, { prev_cursor_id: first, next_cursor_id: got.next_cursor_id, limit: 1 });
  t.deepEqual(texts(more), ['c']);
  t.is(more.prev_cursor_id, first);
  t.deepEqual(texts(await store.get(queue)), ['b', 'c', 'd']);
});

test.serial("a next that differs from the store's delivery cursor rewinds to the acknowledged cursor", async (t) => {
  const queue = store.freshQueue();
  const first = await store.add(queue, 'a', 'b', 'c', 'd');
  const got = await store.get(queue, { limit: 1 });
  await store.get(queue, { ...acknowledging(got), limit: 2 });
  for (const next_cursor_id of [first + 1n, first + 3n, 1n << 60n, NO_CURSOR - 1n]) {
    const again = await store.get(queue, { prev_cursor_id: next_cursor_id, next_cursor_id, limit: 2 });
    t.deepEqual(texts(again), ['b', 'c'], String(next_cursor_id));
    t.is(again.prev_cursor_id, first, "the store ignores the request's prev");
  }
});

test.serial('a prev beyond next rewinds to the acknowledged cursor', async (t) => {
  const queue = store.freshQueue();
  await store.add(queue, 'a', 'b', 'c');
  const got = await store.get(queue, { limit: 1 });
  const { next_cursor_id } = got;
  const again = await store.get(queue, { prev_cursor_id: next_cursor_id + 1n, next_cursor_id, limit: 1 });
  t.deepEqual(texts(again), ['a']);
  t.is(again.prev_cursor_id, NO_CURSOR);
});

test.serial('the acknowledged cursor never moves backwards', async (t) => {
  const queue = store.freshQueue();
  const first = await store.add(queue, 'a', 'b', 'c');
  const got = await store.get(queue, { limit: 2 });
  const { next_cursor_id } = await store.get(queue, { ...acknowledging(got), limit: 0 });
  for (const prev_cursor_id of [first, NO_CURSOR]) {
    const again = await store.get(queue, { prev_cursor_id, next_cursor_id, limit: 0 });
    t.is(again.prev_cursor_id, first + 1n);
  }
  t.deepEqual(texts(await store.get(queue)), ['c']);
});

test.serial('consumer groups have independent cursors', async (t) => {
  const queue = store.freshQueue();
  await store.add(queue, 'a', 'b');
  await store.get(queue, acknowledging(await store.get(queue)));
  t.deepEqual(texts(await store.get(queue, { consumer_group_id: 2 })), ['a', 'b']);
  t.deepEqual(texts(await store.get(queue)), []);
});

test.serial('a consumer group that is not configured is served', async (t) => {
  const queue = store.freshQueue();
  await store.add(queue, 'a');
  t.deepEqual(texts(await store.get(queue, { consumer_group_id: 64 })), ['a']);
});

test.serial('-10304 GET_ADJUST_CURSOR_ID_FAIL: the consumer group is outside 1 to 64', async (t) => {
  const queue = store.freshQueue();
  for (const consumer_group_id of [0, 65, -1, -2_147_483_648]) {
    t.is(await store.getResult(queue, { consumer_group_id }), RetCode.GET_ADJUST_CURSOR_ID_FAIL);
  }
});

test.serial('-10102 RANGE_TOPIC: the request has the wrong topic, and no cursor moves', async (t) => {
  const queue = store.freshQueue();
  await store.add(queue, 'a');
  const got = await store.get(queue);
  t.is(await store.getResult(queue, { ...acknowledging(got), topic_id: TOPIC_ID + 1 }), RetCode.RANGE_TOPIC);
  t.deepEqual(texts(await store.get(queue)), ['a']);
});

test.serial('-10103 RANGE_STORE and -10110 RANGE_PUB: the store is wrong, or no pub uses the queue', async (t) => {
  t.is(await store.getResult(0, { store_id: STORE_ID + 1 }), RetCode.RANGE_STORE);
  for (const queue of [QUEUES, 2_000, -1, 2_147_483_647]) t.is(await store.getResult(queue), RetCode.RANGE_PUB);
});

test.serial('-22: the body is not a valid GetRequest', async (t) => {
  t.is((await store.call('Get', Buffer.from('0a', 'hex'))).result, TransportResult.BAD_REQUEST);
});

test.serial('an item that is not addressed to the consumer group is skipped, and next moves past it', async (t) => {
  const queue = store.freshQueue();
  const only = (groups: bigint): ReturnType<typeof testItem> => testItem(`${groups}`, { consumer_group_ids: groups });
  const first = await store.add(queue, only(1n), only(2n), only(3n), only((1n << 63n) | 4n), only(4n));
  const got = await store.get(queue);
  t.deepEqual(texts(got), ['1', '3']);
  t.is(got.next_cursor_id, first + 4n);
  t.deepEqual(texts(await store.get(queue, { consumer_group_id: 2 })), ['2', '3']);
  t.deepEqual(texts(await store.get(queue, { consumer_group_id: 64 })), [`${(1n << 63n) | 4n}`]);
});

test.serial('skip rules match by handler, by key, by pub and consumer group, and by queue_info', async (t) => {
  const queue = store.freshQueue();
  const meta = { topic_id: TOPIC_ID, handle_id: 2, uin: 7n };
  const items = [
    testItem('handler', { meta: { ...meta, handle_id: 9 } }),
    testItem('key', { meta: { ...meta, uin: 666n } }),
    testItem('pub', { pub_id: 2, meta }),
    testItem('none', { meta }),
  ];
  await store.add(queue, ...items);
  t.deepEqual(texts(await store.get(queue)), ['pub', 'none']);
  t.deepEqual(texts(await store.get(queue, { consumer_group_id: 3 })), ['none']);
  await store.add(SKIPPING_QUEUE, 'queue_info');
  t.deepEqual(texts(await store.get(SKIPPING_QUEUE)), ['queue_info']);
  t.deepEqual(texts(await store.get(SKIPPING_QUEUE, { consumer_group_id: 2 })), []);
});

test.serial('atime: a Get stops at the first item that is newer, to the millisecond', async (t) => {
  const queue = store.freshQueue();
  const at = (atime: bigint, atime_ms: number) => testItem(`${atime}.${atime_ms}`, { atime, atime_ms });
  const first = await store.add(queue, at(100n, 1), at(100n, 2), at(100n, 3), at(1n, 0));
  const got = await store.get(queue, { atime: 100n, atime_ms: 2 });
  t.deepEqual(texts(got), ['100.1', '100.2']);
  t.is(got.next_cursor_id, first + 1n);
  t.deepEqual(texts(await store.get(queue, { ...acknowledging(got), atime: 100n, atime_ms: 2 })), []);
  t.deepEqual(texts(await store.get(queue, { atime: 101n })), ['100.3', '1.0']);
});

test.serial('atime: an item with a future timestamp counts as added at the time of its append', async (t) => {
  const queue = store.freshQueue();
  const now_s = BigInt(Math.floor(Date.now() / 1000));
  await store.add(queue, testItem('ahead', { atime: now_s + 100_000n, atime_ms: 0 }), 'behind');
  t.deepEqual(texts(await store.get(queue, { atime: now_s - 100n })), []);
  t.deepEqual(texts(await store.get(queue, { atime: now_s + 100n })), ['ahead', 'behind']);
});

test.serial('a Get stops after the item that reaches items_byte_size_limit', async (t) => {
  const queue = store.freshQueue();
  const framing = encode('QItem', testItem('x'.repeat(10_000))).length - 10_000;
  const half = (byte: string): ReturnType<typeof testItem> => testItem(byte.repeat(BYTES_MAX / 2 - framing));
  for (const byte of ['a', 'b', 'c']) await store.add(queue, half(byte));
  const got = await store.get(queue);
  t.deepEqual(
    texts(got).map((text) => text[0]),
    ['a', 'b'],
  );
  t.is((await store.get(queue, acknowledging(got))).items.length, 1);
});

test.serial('random: a Get reads after next or after the acknowledged cursor, and moves no cursor', async (t) => {
  const queue = store.freshQueue();
  const first = await store.add(queue, 'a', 'b', 'c');
  const got = await store.get(queue, { limit: 1 });
  t.deepEqual(texts(await store.get(queue, { random: true })), ['a', 'b', 'c']);
  const further = await store.get(queue, { random: true, next_cursor_id: first + 1n, prev_cursor_id: first + 1n });
  t.deepEqual(texts(further), ['c']);
  t.is(further.prev_cursor_id, NO_CURSOR, 'a random Get acknowledges nothing');
  const acknowledged = await store.get(queue, { ...acknowledging(got), limit: 0 });
  t.is(acknowledged.prev_cursor_id, first, 'the random Gets moved no cursor');
  t.deepEqual(texts(await store.get(queue, { random: true })), ['b', 'c']);
});

test.serial('a cursor before the oldest retained item jumps forward, and a metric counts the jump', async (t) => {
  const queue = store.freshQueue();
  const drain = async (): Promise<void> => {
    for (const consumer_group_id of [1, 2, 3]) {
      const all = await store.get(queue, { consumer_group_id });
      await store.get(queue, { consumer_group_id, ...acknowledging(all), limit: 0 });
    }
    await until(
      'retention has deleted the items',
      async () => (await store.metric(`phxqueue_store_queue_items{queue="${queue}"}`)) === 0,
    );
  };
  // When retention first sees a queue, it assumes that any unconfigured consumer group with a cursor there was removed
  // from the configuration, and keeps the items that this group has not acknowledged. It ignores such a cursor if it
  // appears later. This test needs the items deleted, so it drains one item before group 40 gets a cursor.
  await store.add(queue, 'first');
  await drain();
  await store.add(queue, 'a', 'b', 'c');
  // Retention does not wait for a consumer group that is not configured.
  const unconfigured = { consumer_group_id: 40 };
  const got = await store.get(queue, { ...unconfigured, limit: 1 });
  await store.get(queue, { ...unconfigured, ...acknowledging(got), limit: 0 });
  await drain();
  const jumps = (await store.metric('phxqueue_store_cursor_jumps_total')) ?? 0;
  await store.add(queue, 'd');
  t.deepEqual(texts(await store.get(queue, unconfigured)), ['d']);
  t.is(await store.metric('phxqueue_store_cursor_jumps_total'), jumps + 1);
});

test.serial('the reply ends with the fields that C++ clients read, in the order of the C++ original', async (t) => {
  const queue = store.freshQueue();
  const first = await store.add(queue, 'a');
  const { body } = await store.call('Get', store.getBody(queue));
  const tail = encode('GetResponse', { prev_cursor_id: NO_CURSOR, next_cursor_id: first, redirect_addr: {} });
  t.deepEqual(body.subarray(body.length - tail.length), Buffer.from(tail));
  t.deepEqual(decode('GetResponse', body).redirect_addr, { ip: '', port: 0, paxos_port: 0 });
});

/**
 * Tests Get against an in-memory log. A Get acknowledges the items up to its `prev` cursor, and fetches the items after
 * its `next` cursor. An item's `atime` is the time at which its producer enqueued it; a Get's `atime` is the time of
 * the newest item that it accepts.
 */
import test from 'ava';
import { encode, type GetRequest, type Init } from '../../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../../src/ts/protocol/ret_code.js';
import { StoreStateMachine } from '../../../../src/ts/store/host/state/state_machine.js';
import { firstReadable } from '../../../../src/ts/store/numbered/get/retained_range.js';
import { QueueIndex } from '../../../../src/ts/store/numbered/queue/queue_index.js';
import { like } from '../../../support/like.js';
import { entriesAfter } from '../../index_entries.js';
import { TOPIC_ID, testItem, testView } from '../../requests.js';
import { GetFixture, texts } from './get_fixture.js';

test('delivers items in order up to the limit, and the next Get acknowledges them', async (t) => {
  const fixture = new GetFixture();
  await fixture.add('a', 'b', 'c');
  const first = await fixture.got({ limit: 2 });
  t.deepEqual(texts(first), ['a', 'b']);
  t.deepEqual(first.cursors, { prev: 0, next: 2 });
  t.deepEqual(fixture.acknowledged, []);
  const second = await fixture.got({ prev_cursor_id: 2n, next_cursor_id: 2n });
  t.deepEqual(texts(second), ['c']);
  t.deepEqual(second.cursors, { prev: 2, next: 3 });
  t.deepEqual(fixture.acknowledged, ['0 0 1']);
  const idle = await fixture.got({ prev_cursor_id: 3n, next_cursor_id: 3n });
  t.is(idle.items, 0);
  t.deepEqual(idle.cursors, { prev: 3, next: 3 });
});

test('a client with missing or wrong cursors restarts after the last acknowledgement', async (t) => {
  const fixture = new GetFixture();
  await fixture.add('a', 'b', 'c');
  await fixture.got({ limit: 1 });
  await fixture.got({ limit: 1, prev_cursor_id: 1n, next_cursor_id: 1n });
  t.deepEqual(texts(await fixture.got()), ['b', 'c']);
  t.deepEqual(texts(await fixture.got({ prev_cursor_id: 77n, next_cursor_id: 77n })), ['b', 'c']);
});

test('a Get with limit 0 acknowledges and delivers nothing', async (t) => {
  const fixture = new GetFixture();
  await fixture.add('a', 'b');
  await fixture.got();
  const answer = await fixture.got({ limit: 0, prev_cursor_id: 2n, next_cursor_id: 2n });
  t.is(answer.items, 0);
  t.is(fixture.machine.queue(0)?.cursors.of(1).prev, 2);
  const negative = await fixture.got({ limit: -1, prev_cursor_id: 2n, next_cursor_id: 2n });
  t.is(negative.items, 0);
});

test('consumer groups have separate cursors, and receive only the items addressed to them', async (t) => {
  const fixture = new GetFixture();
  await fixture.add(
    'all',
    testItem('second', { consumer_group_ids: 2n }),
    testItem('last', { consumer_group_ids: 1n << 63n }),
  );
  const first = await fixture.got();
  t.deepEqual(texts(first), ['all']);
  t.is(first.cursors.next, 3);
  t.is(first.skipped_items, 2);
  t.deepEqual(texts(await fixture.got({ consumer_group_id: 2 })), ['all', 'second']);
  t.deepEqual(texts(await fixture.got({ consumer_group_id: 64 })), ['all', 'last']);
});

test('skip rules see the item, the queue and the group', async (t) => {
  const fixture = new GetFixture();
  fixture.view = testView({
    skips: (item, queue_id, group) => item.uin === 7n && item.handle_id === 2 && queue_id === 0 && group === 1,
  });
  await fixture.add('skipped', testItem('kept', { meta: { topic_id: TOPIC_ID, uin: 8n, handle_id: 2 } }));
  t.deepEqual(texts(await fixture.got()), ['kept']);
  t.deepEqual(texts(await fixture.got({ consumer_group_id: 2 })), ['skipped', 'kept']);
});

test('reading stops before the first item that is newer than the requested atime', async (t) => {
  const fixture = new GetFixture();
  await fixture.add(
    testItem('old', { atime: 100n, atime_ms: 1 }),
    testItem('edge', { atime: 100n, atime_ms: 2 }),
    testItem('young', { atime: 100n, atime_ms: 3 }),
    testItem('old too', { atime: 1n, atime_ms: 0 }),
  );
  const got = await fixture.got({ atime: 100n, atime_ms: 2 });
  t.deepEqual(texts(got), ['old', 'edge']);
  t.is(got.cursors.next, 2);
});

test('the atime cutoff does not depend on how long the store takes to read', async (t) => {
  const fixture = new GetFixture();
  let now_ms = 0;
  fixture.now_ms = () => {
    now_ms += 1;
    return now_ms;
  };
  await fixture.add(testItem('old', { atime: 100n, atime_ms: 1 }), testItem('young', { atime: 100n, atime_ms: 2 }));
  t.deepEqual(texts(await fixture.got({ atime: 100n, atime_ms: 1 })), ['old']);
});

test('a Get stops after the item that reaches the size limit', async (t) => {
  const fixture = new GetFixture();
  for (const text of ['a', 'b', 'c']) await fixture.add(text);
  const bytes = encode('QItem', testItem('a')).length;
  fixture.view = testView({ items_byte_size_limit: bytes + 1 });
  t.deepEqual(texts(await fixture.got()), ['a', 'b']);
  fixture.view = testView({ items_byte_size_limit: bytes });
  t.deepEqual(texts(await fixture.got()), ['a']);
});

test('the time limit ends a long scan, after at least one batch of items', async (t) => {
  const fixture = new GetFixture();
  // More items than a Get reads in one batch, none of them for consumer group 1.
  const others = Array.from({ length: 300 }, (_, i) => testItem(String(i), { consumer_group_ids: 2n }));
  await fixture.add(...others);
  let time_ms = 0;
  fixture.now_ms = () => {
    time_ms += 1_000;
    return time_ms;
  };
  const first = await fixture.got();
  t.true(first.skipped_items > 0 && first.skipped_items < 300);
  let skipped_items = first.skipped_items;
  let { next } = first.cursors;
  for (let gets = 0; gets < 300 && skipped_items < 300; gets += 1) {
    const more = await fixture.got({ next_cursor_id: BigInt(next) });
    skipped_items += more.skipped_items;
    next = more.cursors.next;
  }
  t.is(skipped_items, 300);
  t.is(next, 300);
});

test('a Get with the `random` flag moves no cursor', async (t) => {
  const fixture = new GetFixture();
  await fixture.add('a', 'b', 'c');
  await fixture.got({ limit: 1 });
  t.deepEqual(texts(await fixture.got({ random: true })), ['a', 'b', 'c']);
  t.deepEqual(texts(await fixture.got({ random: true, next_cursor_id: 2n })), ['c']);
  t.deepEqual(fixture.machine.queue(0)?.cursors.of(1), { prev: 0, next: 1, replicated_prev: 0 });
});

test('delivers the same items when values are read asynchronously', async (t) => {
  const fixture = new GetFixture();
  fixture.log.slow_reads = true;
  const expected: string[] = [];
  for (let i = 0; i < 50; i += 1) {
    expected.push(`item ${i}`);
    await fixture.add(`item ${i}`);
  }
  t.deepEqual(texts(await fixture.got()), expected);
});

test('a value that cannot be read is an error and moves no cursor', async (t) => {
  const fixture = new GetFixture();
  await fixture.add('a');
  await fixture.add('b');
  fixture.log.corrupt.add(2);
  like(t, await fixture.get(), { code: RetCode.GET_ITEM_BY_CURSOR_ID, redirect: null });
  t.deepEqual(fixture.unreadable, ['LOG_CORRUPT']);
  t.is(fixture.machine.queue(0)?.cursors.of(1).next, 0);
});

test('a Get moves no cursor if leadership is lost while it reads', async (t) => {
  const fixture = new GetFixture();
  await fixture.add('a');
  let calls = 0;
  fixture.log.role = () => {
    calls += 1;
    return calls === 1 ? { role: 'master' } : { role: 'unknown' };
  };
  like(t, await fixture.get(), { code: RetCode.NO_MASTER, redirect: null });
  t.is(fixture.machine.queue(0)?.cursors.of(1).next, 0);
});

test('refuses a Get with a wrong topic, store, queue or consumer group, or on a follower', async (t) => {
  const fixture = new GetFixture();
  const cases: [Init<GetRequest>, number][] = [
    [{ topic_id: 1 }, RetCode.RANGE_TOPIC],
    [{ store_id: 9 }, RetCode.RANGE_STORE],
    [{ queue_id: 10 }, RetCode.RANGE_PUB],
    [{ consumer_group_id: 0 }, RetCode.GET_ADJUST_CURSOR_ID_FAIL],
    [{ consumer_group_id: -3 }, RetCode.GET_ADJUST_CURSOR_ID_FAIL],
    [{ consumer_group_id: 65 }, RetCode.GET_ADJUST_CURSOR_ID_FAIL],
  ];
  for (const [changes, code] of cases) t.deepEqual(await fixture.get(changes), { code, redirect: null });
  fixture.log.role = () => ({ role: 'follower', master: 3 });
  like(t, await fixture.get(), { code: RetCode.NOT_MASTER, redirect: { port: 5300 } });
});

test('a restarted replica has the same items under the same cursors', async (t) => {
  const fixture = new GetFixture();
  await Promise.all([fixture.add('a', 'b'), fixture.add('c'), fixture.add('d')]);
  const machine = new StoreStateMachine(1);
  fixture.log.replay(machine);
  t.deepEqual(entriesAfter(machine.ensureQueue(0).index), entriesAfter(fixture.machine.ensureQueue(0).index));
  t.is(machine.lastCursor(0), 4);
});

test('a cursor before the retained items jumps to them, and the jump is reported once', async (t) => {
  const fixture = new GetFixture();
  await fixture.add('a', 'b', 'c', 'd');
  const first = await fixture.got({ limit: 1, consumer_group_id: 2 });
  await fixture.got({ limit: 0, consumer_group_id: 2, prev_cursor_id: 1n, next_cursor_id: 1n });
  // Simulate retention deleting three items while consumer group 2 is not configured.
  fixture.machine.queue(0)?.index.trim(3, 0);
  t.is(first.cursors.next, 1);
  const again = await fixture.got({ consumer_group_id: 2 });
  t.deepEqual(texts(again), ['d']);
  t.deepEqual(fixture.jumps, [[2, 1, 3]]);
  await fixture.got({ consumer_group_id: 2, prev_cursor_id: 4n, next_cursor_id: 4n });
  // A new group has missed nothing.
  t.deepEqual(texts(await fixture.got({ consumer_group_id: 3 })), ['d']);
  t.is(fixture.jumps.length, 1);
});

test('a cursor jumps to the end of a queue whose items were all deleted', async (t) => {
  const fixture = new GetFixture();
  await fixture.add('a', 'b', 'c');
  await fixture.got({ limit: 1 });
  await fixture.got({ limit: 0, prev_cursor_id: 1n, next_cursor_id: 1n });
  fixture.machine.queue(0)?.index.trim(3, 0);
  t.deepEqual((await fixture.got()).cursors, { prev: 1, next: 3 });
  t.deepEqual(fixture.jumps, [[1, 1, 3]]);
  t.deepEqual((await fixture.got({ prev_cursor_id: 3n, next_cursor_id: 3n })).cursors, { prev: 3, next: 3 });
  t.is(fixture.jumps.length, 1);
});

test("a gap that consists of other queues' cursors is not a jump", async (t) => {
  const fixture = new GetFixture();
  const { machine } = fixture;
  const queue = machine.ensureQueue(0);
  queue.index.append(3, 1, 0, 1);
  queue.index.append(9, 2, 0, 1);
  queue.cursors.commit(1, { prev: 3, next: 3 });
  queue.index.trim(3, 0);
  t.is(firstReadable(queue, 3), 3);
  t.is(firstReadable(queue, 2), 3);
  // After a restart the index does not know its last deleted item, so the acknowledged cursor stands in for it.
  const restarted = { ...queue, index: new QueueIndex(8) };
  restarted.index.append(9, 2, 0, 1);
  t.is(firstReadable(restarted, 3), 3);
  t.is(firstReadable(restarted, 2), 3);
});

test("an item's time is the earlier of its atime and its append time", async (t) => {
  const fixture = new GetFixture();
  fixture.wall_ms = 100_500;
  const ahead = { atime: 9_999n, atime_ms: 0 };
  await Promise.all([
    fixture.add(testItem('usual', { atime: 100n, atime_ms: 400 })),
    fixture.add(testItem('ahead', ahead)),
  ]);
  fixture.wall_ms = 101_000;
  await fixture.add(testItem('ahead too', ahead), testItem('behind', { atime: 1n, atime_ms: 0 }));
  t.deepEqual(texts(await fixture.got({ atime: 100n, atime_ms: 399 })), []);
  t.deepEqual(texts(await fixture.got({ atime: 100n, atime_ms: 499 })), ['usual']);
  t.deepEqual(texts(await fixture.got({ atime: 100n, atime_ms: 999 })), ['usual', 'ahead']);
  t.deepEqual(texts(await fixture.got({ atime: 101n })), ['usual', 'ahead', 'ahead too', 'behind']);
});

test('a late acknowledgement from the previous consumer does not rewind the current one', async (t) => {
  const fixture = new GetFixture();
  await fixture.add('a', 'b');
  t.deepEqual(texts(await fixture.got({ limit: 1 })), ['a']);
  t.deepEqual(texts(await fixture.got()), ['a', 'b'], 'a new consumer starts after the acknowledged cursor');
  await fixture.got({ limit: 0, prev_cursor_id: 1n, next_cursor_id: 1n });
  const rest = await fixture.got({ prev_cursor_id: 2n, next_cursor_id: 2n });
  t.deepEqual([texts(rest), rest.cursors], [[], { prev: 2, next: 2 }]);
});

test('a Get that overlaps a replay moves no cursor, and reconciliation ignores its items', async (t) => {
  const fixture = new GetFixture();
  await fixture.add('a', 'b', 'c');
  await fixture.got();
  await fixture.add('d');
  fixture.log.slow_reads = true;
  const answer = fixture.got({ prev_cursor_id: 3n, next_cursor_id: 3n });
  // After this tick the Get has started and is waiting for the disk.
  await new Promise((resolve) => process.nextTick(resolve));
  fixture.machine.ensureQueue(0).cursors.replay(1, 1, 0);
  t.deepEqual(texts(await answer), ['d']);
  t.deepEqual(fixture.reconciled, [0]);
  t.deepEqual(fixture.machine.ensureQueue(0).cursors.of(1), { prev: 1, next: 1, replicated_prev: 1 });
});

/** Sending: delays, the three kinds of deduplication, copies of a pub's items, and max_bytes. */
import test from 'ava';
import { timeToNextTimer } from '../../../../../src/ts/store/host/partitions/tick.js';
import { like } from '../../../../support/like.js';
import { bodies, refusalOf, TestQueue } from './fixture.js';

/** Messages whose bodies name their sequence numbers. */
function numbered(...sequences: number[]) {
  return sequences.map((sequence) => ({ body: `m${sequence}`, sequence }));
}

test('delivers delayed messages by due time and then in the order of sending, with their ids', (t) => {
  const queue = new TestQueue();
  queue.send([300, 100, 200, 100].map((delay_ms, index) => ({ body: `m${index + 1}`, delay_ms })));
  t.is(timeToNextTimer(queue.partition, queue), 100);
  queue.advance(99);
  t.deepEqual(queue.receive(), []);
  queue.advance(101);
  t.deepEqual(
    queue.receive().map(({ body, id }) => `${body}:${id}`),
    ['m2:2', 'm4:4', 'm3:3'],
  );
  queue.tick(100);
  like(t, queue.counts(), { ready: 1, delayed: 0 });
});

test('times delays by the wall clock alone, and makes a message with a past due time ready at once', (t) => {
  const queue = new TestQueue();
  queue.send([
    { body: 'future', delay_ms: 100 },
    { body: 'past', delay_ms: -100 },
  ]);
  queue.clock_ms += 1_000;
  t.deepEqual(queue.drain(), ['past']);
  queue.wall_ms += 100;
  t.deepEqual(queue.drain(), ['future']);
});

test('stores a dedup_id once within the window, which a duplicate does not prolong', (t) => {
  const queue = new TestQueue({ dedup_window_ms: 1_000 });
  const send = (body: string) => queue.send([{ body, dedup_id: 'x' }]);
  send('first');
  t.deepEqual(queue.drain(), ['first']);
  queue.tick(999);
  t.deepEqual(send('duplicate'), { ids: [1], duplicates: [true] });
  queue.advance(1);
  t.deepEqual(send('second'), { ids: [2], duplicates: [false] });
  t.deepEqual(send('duplicate'), { ids: [2], duplicates: [true] });
  t.deepEqual([queue.drain(), queue.partition.sent], [['second'], 2]);
});

test('finds a duplicate within one send, and of a delayed message', (t) => {
  const queue = new TestQueue();
  queue.send([{ body: 'delayed', dedup_id: 'x', delay_ms: 100 }]);
  const result = queue.send(['y', 'x', 'y'].map((dedup_id) => ({ body: dedup_id, dedup_id })));
  t.deepEqual(result, { ids: [2, 1, 2], duplicates: [false, true, true] });
  t.deepEqual(queue.drain(), ['y']);
});

test('stores every message if the dedup window is 0', (t) => {
  const queue = new TestQueue({ dedup_window_ms: 0 });
  const message = { body: 'a', dedup_id: 'x' };
  t.deepEqual([queue.send([message, message]).ids, queue.send([message]).ids], [[1, 2], [3]]);
  t.is(queue.partition.dedup.count, 0);
});

test('remembers a reused dedup_id when a tick removes its older entry', (t) => {
  const queue = new TestQueue({ dedup_window_ms: 1_000 });
  queue.send(['a', 'b', 'c', 'x'].map((dedup_id) => ({ body: dedup_id, dedup_id })));
  queue.advance(1_000);
  const { ids } = queue.send([{ body: 'again', dedup_id: 'x' }]);
  queue.tick();
  t.is(queue.partition.dedup.count, 1);
  t.deepEqual(queue.send([{ body: 'duplicate', dedup_id: 'x' }]), { ids, duplicates: [true] });
});

test('stores a message once per producer and sequence number, in any order of arrival', (t) => {
  const queue = new TestQueue();
  queue.send(numbered(3, 4), { producer_id: 1n });
  t.deepEqual(queue.send(numbered(1, 3, 4, 5), { producer_id: 1n }), {
    ids: [3, 1, 2, 4],
    duplicates: [false, true, true, false],
  });
  t.deepEqual(queue.send(numbered(3), { producer_id: 2n ** 64n - 1n }).duplicates, [false]);
  t.deepEqual(queue.drain(), ['m3', 'm4', 'm1', 'm5', 'm3']);
});

test("answers a producer's retry with the original id after the dedup window has ended", (t) => {
  const queue = new TestQueue({ dedup_window_ms: 10 });
  queue.send([{ body: 'a', dedup_id: 'x' }]);
  const send = () => queue.send([{ body: 'b', dedup_id: 'x', sequence: 1 }], { producer_id: 1n });
  send();
  queue.tick(10);
  t.deepEqual(send(), { ids: [1], duplicates: [true] });
});

test('refuses a whole send that has a sequence number below settled_below', (t) => {
  const queue = new TestQueue();
  queue.send(numbered(5), { producer_id: 1n, settled_below: 5 });
  const before = queue.snapshot();
  t.is(
    refusalOf(() => queue.send(numbered(4, 6), { producer_id: 1n })),
    'sequence_settled',
  );
  t.deepEqual(queue.snapshot(), before);
});

test('stores a forwarded dead letter once per source, however late it is repeated', (t) => {
  const queue = new TestQueue();
  queue.send(numbered(2, 7), { source: 'one' });
  queue.tick(400 * 24 * 3_600_000);
  t.deepEqual(queue.send(numbered(2), { source: 'one' }).duplicates, [true]);
  t.deepEqual(queue.send(numbered(7, 9), { source: 'one' }).duplicates, [true, false]);
  t.deepEqual(queue.send(numbered(2), { source: 'two' }).duplicates, [false]);
  t.deepEqual(queue.drain(), ['m2', 'm7', 'm9', 'm2']);
});

test('stores each item of a pub once, with its cursor as its id', (t) => {
  const queue = new TestQueue();
  const pub = { queue_uid: 2, queue_id: 3 };
  queue.apply('install', { queue: { ...queue.entry(), queue_uid: 2, pub_id: 1 } }, pub);
  const copy = (copied_through: number, ...cursors: number[]) => {
    const messages = cursors.map((sequence) => ({ record: Buffer.from('item'), sequence }));
    queue.apply('send', { messages, copied_through }, pub);
  };
  copy(12, 10, 11);
  copy(15, 11, 14);
  copy(20);
  copy(12, 10, 11);
  t.deepEqual([queue.state.copiedThrough(3), queue.state.copiedThrough(4)], [20, Number.POSITIVE_INFINITY]);
  t.deepEqual(
    queue.apply('lease', { max: 10 }, pub).map(({ id }) => id),
    [10, 11, 14],
  );
  queue.apply('close', true, pub);
  t.is(queue.state.copiedThrough(3), Number.POSITIVE_INFINITY);
});

test('refuses a whole send beyond max_bytes, and remembers nothing of it', (t) => {
  const queue = new TestQueue({ max_bytes: 10 });
  queue.send(['123456']);
  const messages = ['12', '345'].map((body, index) => ({ body, dedup_id: body, sequence: index + 1 }));
  const send = () => queue.send(messages, { producer_id: 1n });
  const before = queue.snapshot();
  t.is(refusalOf(send), 'queue_full');
  t.deepEqual(queue.snapshot(), before);
  queue.drain();
  t.deepEqual(send().duplicates, [false, false]);
});

test('answers the duplicates of a full queue', (t) => {
  const queue = new TestQueue({ max_bytes: 4 });
  const send = () => queue.send([{ body: '1234', dedup_id: 'x' }]);
  send();
  t.deepEqual(send(), { ids: [1], duplicates: [true] });
});

test('counts delayed messages and the slowest group against max_bytes, but no dead letters or history', (t) => {
  const queue = new TestQueue({}, [{ group_id: 1 }, { group_id: 2 }]);
  queue.send(['1', '22', { body: '4444', delay_ms: 100 }]);
  queue.drain(1);
  const leased = queue.receive({ group_id: 2 });
  t.is(queue.partition.unconsumed_bytes, 7);
  queue.ack(leased.slice(0, 1));
  t.is(queue.partition.unconsumed_bytes, 6);
  queue.nack(leased.slice(1), { dead: true });
  t.deepEqual([queue.partition.unconsumed_bytes, bodies(queue.deadLetters(2))], [4, ['22']]);
});

test('splits max_bytes equally among the partitions, also in a queue without groups', (t) => {
  const queue = new TestQueue({ max_bytes: 12, partitions: 4 }, []);
  t.deepEqual(
    ['123', '4'].map((body) => refusalOf(() => queue.send([body]))),
    [null, 'queue_full'],
  );
});

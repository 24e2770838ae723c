/** Backoff, attempts and dead letters. */
import test from 'ava';
import { DELAY_MS_MAX } from '../../../../../src/ts/protocol/limits.js';
import { DEFAULT_SETTINGS, toPatch } from '../../../../../src/ts/protocol/queues/settings.js';
import { backoffMs } from '../../../../../src/ts/store/queue/settle.js';
import { RefChunk } from '../../../../../src/ts/store/queue/tables/ref_chunk.js';
import { like } from '../../../../support/like.js';
import { fc } from '../../../../support/seeded.js';
import { bodies, keyed, LEASE_MS, TestQueue } from './fixture.js';

/** A queue with a dead letter for each text. */
function withDeadLetters(...texts: string[]): TestQueue {
  const queue = new TestQueue();
  queue.send(keyed(...texts));
  for (const _ of texts) queue.nack(queue.receive({ max: 1 }), { dead: true });
  return queue;
}

test('doubles the backoff with each failure up to backoff_max_ms', (t) => {
  const queue = new TestQueue({ backoff_min_ms: 100, backoff_max_ms: 900, max_attempts: 0 });
  queue.send(['a']);
  const ranges = [100, 200, 400, 600, 600].map((shortest) => [shortest, 1.5 * shortest] as const);
  for (const [failures, [shortest, longest]] of ranges.entries()) {
    const leased = queue.receive();
    like(t, leased, [{ attempt: failures + 1 }]);
    queue.nack(leased, { jitter_seed: failures });
    const wait_ms = queue.group().next_due_ms - queue.clock_ms;
    t.true(wait_ms >= shortest && wait_ms <= longest, `${wait_ms} ms after ${failures + 1} failures`);
    queue.advance(wait_ms - 1);
    t.deepEqual(queue.receive(), []);
    queue.advance(1);
  }
});

test('keeps every backoff a whole number within the settings', (t) => {
  const duration = fc.integer({ min: 0, max: DELAY_MS_MAX });
  const attempts = fc.integer({ min: 1, max: 2 ** 32 });
  const property = fc.property(duration, duration, attempts, fc.integer(), (min, max, attempt, random) => {
    const wait_ms = backoffMs({ ...DEFAULT_SETTINGS, backoff_min_ms: min, backoff_max_ms: max }, attempt, random);
    return Number.isInteger(wait_ms) && wait_ms >= Math.min(min, max) && wait_ms <= max;
  });
  t.notThrows(() => fc.assert(property, { numRuns: 1_000 }));
});

test('spreads the retries of messages that fail together, differently for each seed', (t) => {
  const dueTimes = (jitter_seed: number) => {
    const queue = new TestQueue();
    queue.send(Array(50).fill('a'));
    queue.nack(queue.receive(), { jitter_seed });
    return Array.from(queue.group().unsettled.values(), ({ due_ms }) => due_ms);
  };
  t.true(new Set(dueTimes(1)).size > 40);
  t.deepEqual(dueTimes(1), dueTimes(1));
  t.notDeepEqual(dueTimes(1), dueTimes(2));
});

test('retries at once and without end with zero backoff and unlimited attempts', (t) => {
  const queue = new TestQueue({ backoff_min_ms: 0, max_attempts: 0 });
  queue.send(['a']);
  for (let failures = 0; failures < 70; failures += 1) queue.nack(queue.receive());
  like(t, queue.receive(), [{ attempt: 71 }]);
});

test('makes a message a dead letter with its last error after max_attempts', (t) => {
  const queue = new TestQueue({ max_attempts: 2 });
  queue.send(['a']);
  queue.nack(queue.receive(), { delay_ms: 0, reason: 'first' });
  queue.nack(queue.receive(), { delay_ms: 0, reason: 'second' });
  t.deepEqual(queue.deadLetters(), [{ body: 'a', attempts: 2, reason: 'second' }]);
  t.deepEqual(queue.receive(), []);
});

test('counts expired leases against max_attempts', (t) => {
  const queue = new TestQueue({ max_attempts: 2 });
  queue.send(['a']);
  queue.nack(queue.receive(), { delay_ms: 0 });
  queue.receive();
  queue.tick(LEASE_MS);
  t.deepEqual(queue.deadLetters(), [{ body: 'a', attempts: 2, reason: null }]);
});

test('skips the remaining attempts for a nack with `dead`, also if they are unlimited', (t) => {
  const queue = new TestQueue({ max_attempts: 0 });
  queue.send(['a']);
  const leased = queue.receive();
  t.deepEqual([queue.nack(leased, { dead: true }), queue.nack(leased, { dead: true })], [[true], [true]]);
  t.deepEqual(queue.deadLetters(), [{ body: 'a', attempts: 1, reason: 'failed' }]);
});

test("uses a group's own attempts and backoff", (t) => {
  const groups = [toPatch({ max_attempts: 1 }), toPatch({ backoff_min_ms: 7, backoff_max_ms: 7 })];
  const queue = new TestQueue(
    {},
    groups.map((overrides, index) => ({ group_id: index + 1, overrides })),
  );
  queue.send(['a']);
  for (const group_id of [1, 2]) queue.nack(queue.receive({ group_id }));
  like(t, [queue.counts(1), queue.counts(2)], [{ dead: 1 }, { dead: 0, delayed: 1 }]);
  t.is(queue.group(2).next_due_ms, 7);
});

test('redrives a message to the end of its key, for its own group, with its id and no attempts', (t) => {
  const queue = new TestQueue({}, [{ group_id: 1 }, { group_id: 2 }]);
  queue.send(keyed('a1', 'a2'));
  queue.drain(2);
  queue.nack(queue.receive(), { dead: true });
  t.is(queue.apply('dead_letters', { redrive: true, ids: [1] }), 1);
  queue.send(keyed('a3'));
  like(t, queue.receive({ per_key: 3 }), [{ body: 'a2' }, { body: 'a1', id: 1, attempt: 1 }, { body: 'a3' }]);
  t.deepEqual(queue.drain(2), ['a3']);
  t.deepEqual([queue.deadLetters(), queue.group().reasons.count], [[], 0]);
});

test('redrives by id in the order of failure, and ignores repeated and unknown ids', (t) => {
  const queue = withDeadLetters('a1', 'a2', 'a3');
  t.is(queue.apply('dead_letters', { redrive: true, ids: [3, 1, 3, 99] }), 2);
  t.is(queue.apply('dead_letters', { redrive: true, ids: [3, 1] }), 0);
  t.deepEqual(queue.drain(), ['a1', 'a3']);
  t.deepEqual(bodies(queue.deadLetters()), ['a2']);
});

test('does not redrive in bulk a message that failed again after the first request', (t) => {
  const queue = withDeadLetters('a1', 'b1');
  const before = queue.partition.end_position;
  t.is(queue.apply('dead_letters', { redrive: true, before }), 2);
  queue.nack(queue.receive({ max: 1 }), { dead: true });
  t.is(queue.apply('dead_letters', { redrive: true, before }), 0);
  t.deepEqual(queue.drain(), ['b1']);
});

test('drops dead letters and their reasons by id and in bulk', (t) => {
  const queue = withDeadLetters('a1', 'a2', 'a3');
  t.is(queue.apply('dead_letters', { ids: [2] }), 1);
  t.deepEqual(bodies(queue.deadLetters()), ['a1', 'a3']);
  t.is(queue.apply('dead_letters', { ids: [1], before: queue.partition.end_position }), 2);
  t.deepEqual([queue.deadLetters(), queue.group().reasons.count, queue.receive()], [[], 0, []]);
});

test.serial('searches the dead letters once for all ids of a command', (t) => {
  const queue = new TestQueue();
  queue.replica.twin = null;
  // Different delays put the ids out of order, so that any part of the table may hold any id.
  const count = 3_000;
  queue.send(Array.from({ length: count }, (_, index) => ({ body: 'a', delay_ms: 1 + (index % 100) })));
  queue.advance(100);
  while (queue.partition.delayed.table.count > 0) queue.tick();
  queue.nack(queue.receive({ max: count }), { dead: true });
  const { field } = RefChunk.prototype;
  t.teardown(() => Object.assign(RefChunk.prototype, { field }));
  let reads = 0;
  RefChunk.prototype.field = function (index, offset) {
    reads += 1;
    return field.call(this, index, offset);
  };
  t.is(queue.apply('dead_letters', { ids: Array.from({ length: 100 }, (_, index) => 1_000 + index) }), 100);
  t.true(reads < 3 * count, `${reads} reads`);
});

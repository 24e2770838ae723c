/**
 * Tests the deduplication of resent items by producer and sequence number. A sequence number is open while the store
 * remembers its item's cursor because the producer may resend it. It is settled, and forgotten, once the producer sends
 * a higher `settled_below`. A late item with a settled number is not appended, and gets cursor 0.
 */
import test from 'ava';
import type { SequenceRun } from '../../../src/ts/protocol/add_sequences.js';
import { GroupSequences, SEQUENCE_LIMITS } from '../../../src/ts/store/shared/producer_sequences.js';
import { fc } from '../../support/seeded.js';

/** Groups sequence numbers into as few runs as possible, as a producer does. */
function runsOf(sequences: readonly number[]): SequenceRun[] {
  const runs: SequenceRun[] = [];
  for (const sequence of sequences) {
    const last = runs.at(-1);
    const follows = last !== undefined && sequence === (last.first === 0 ? 0 : last.first + last.items);
    if (follows) runs[runs.length - 1] = { first: last.first, items: last.items + 1 };
    else runs.push({ first: sequence, items: 1 });
  }
  return runs;
}

/** Feeds items to a `GroupSequences` and assigns cursors from 1 to the new ones. */
class Appender {
  last_cursor = 0;
  readonly group: GroupSequences;

  constructor(group = new GroupSequences()) {
    this.group = group;
  }

  take(
    sequences: readonly number[],
    { producer = 'a', settled_below = 0, queue_id = 1, at_ms = 1_000 } = {},
  ): number[] {
    const id = producer.padStart(16, '0');
    const taken = this.group.take(
      queue_id,
      { producer: id, settled_below, runs: runsOf(sequences) },
      at_ms,
      (_, items) => {
        this.last_cursor += items;
        return this.last_cursor + 1 - items;
      },
    );
    return taken.flatMap(({ items, cursor }) => Array.from({ length: items }, (_, i) => cursor + i));
  }
}

test('a duplicate item gets the cursor of the original', (t) => {
  const appender = new Appender();
  t.deepEqual(appender.take([1, 2]), [1, 2]);
  t.deepEqual(appender.take([2, 3, 0, 1, 0]), [2, 3, 4, 1, 5], 'items without a sequence are always new');
  t.deepEqual(appender.take([1], { producer: 'b' }), [6], 'another producer');
  t.deepEqual(appender.take([1], { queue_id: 3 }), [7], 'another queue');
});

test('forgets settled sequence numbers and does not append a late item below them', (t) => {
  const appender = new Appender();
  appender.take([1, 2, 3]);
  t.is(appender.group.open, 3);
  t.deepEqual(appender.take([4], { settled_below: 3 }), [4]);
  t.is(appender.group.open, 2);
  t.deepEqual(
    appender.take([1, 3], { settled_below: 1 }),
    [0, 3],
    'an older settled_below does not reopen settled numbers',
  );
});

test('enforces each limit, and the per-producer limit causes no duplicate', (t) => {
  const limits = { producers_max: 3, open_max: 4, open_total_max: 10, idle_ms_max: 1_000 };
  const appender = new Appender(new GroupSequences(limits));
  appender.take([1, 2, 3, 4, 5, 6]);
  t.is(appender.group.open, 4);
  t.deepEqual(appender.take([2, 3]), [0, 3], 'beyond open_max, the lowest sequence numbers are treated as settled');
  for (const producer of ['b', 'c', 'd']) appender.take([1], { producer });
  t.is(appender.group.producers, 3, 'the least recently seen producer is evicted');
  t.is(appender.group.open, 3);
  for (const producer of ['b', 'c', 'd']) appender.take([2, 3, 4], { producer });
  t.true(appender.group.open <= 10);
  t.is(appender.group.producers, 2);
  appender.take([1], { producer: 'e', at_ms: 2_001 });
  t.is(appender.group.producers, 1, 'the other producers were idle for too long and are evicted');
  appender.take([2], { producer: 'e', at_ms: 5 });
  t.deepEqual(
    appender.take([1], { producer: 'e', at_ms: 5 }),
    [appender.last_cursor - 1],
    'a duplicate is recognized even after the wall clock was set back',
  );
});

interface Send {
  readonly producer: string;
  readonly sequences: readonly number[];
  readonly settled_below: number;
  readonly after_ms: number;
}

const send: fc.Arbitrary<Send> = fc.record({
  producer: fc.constantFrom('a', 'b', 'c'),
  sequences: fc.oneof(
    fc.array(fc.nat(12), { minLength: 1, maxLength: 4 }),
    fc.tuple(fc.integer({ min: 1, max: 12 }), fc.integer({ min: 2, max: 6 })).map(([first, items]) => {
      return Array.from({ length: items }, (_, i) => first + i);
    }),
  ),
  settled_below: fc.nat(8),
  after_ms: fc.nat(100),
});

test('appends each sequence number at most once in any order of sends, with or without a checkpoint', (t) => {
  let repeated = 0;
  fc.assert(
    fc.property(fc.array(send, { maxLength: 40 }), fc.nat(40), (sends, checkpoint_at) => {
      const appender = new Appender();
      let other = new Appender();
      const first = new Map<string, number>();
      let now_ms = 1;
      for (const [n, { producer, sequences, settled_below, after_ms }] of sends.entries()) {
        now_ms += after_ms;
        if (n === checkpoint_at) {
          const restored = new Appender(GroupSequences.decode(other.group.encode()));
          restored.last_cursor = other.last_cursor;
          other = restored;
        }
        const before = appender.last_cursor;
        const cursors = appender.take(sequences, { producer, settled_below, at_ms: now_ms });
        t.deepEqual(other.take(sequences, { producer, settled_below, at_ms: now_ms }), cursors);
        for (const [position, sequence] of sequences.entries()) {
          const cursor = cursors[position] ?? 0;
          const known = first.get(`${producer}${sequence}`);
          if (sequence === 0) t.true(cursor > before);
          else if (known !== undefined) {
            t.true(cursor === known || cursor === 0);
            repeated += 1;
          } else if (cursor > 0) first.set(`${producer}${sequence}`, cursor);
        }
      }
      t.deepEqual(other.group.encode(), appender.group.encode());
    }),
    { numRuns: 300 },
  );
  t.true(repeated > 100, `${repeated} items were duplicates`);
});

test('rejects a truncated section', (t) => {
  const appender = new Appender();
  appender.take([1, 2]);
  appender.take([5], { producer: 'b' });
  const bytes = appender.group.encode();
  t.is(bytes.length, 12 + 2 * 32 + 3 * 16);
  for (let length = 1; length < bytes.length; length += 1) {
    t.throws(() => GroupSequences.decode(bytes.subarray(0, length)), { code: 'LOG_CORRUPT' });
  }
  t.is(GroupSequences.decode(undefined).encode().length, 0);
  t.true(SEQUENCE_LIMITS.open_max <= SEQUENCE_LIMITS.open_total_max);
});

import test from 'ava';
import { QueueIndex } from '../../../../src/ts/store/numbered/queue/queue_index.js';
import { fc } from '../../../support/seeded.js';
import { entriesAfter } from '../../index_entries.js';

function filled(items: number): QueueIndex {
  const index = new QueueIndex();
  for (let i = 1; i <= items; i++) index.append(i * 10, i, i % 7, 100);
  return index;
}

test('returns the entries after any cursor, across chunks', (t) => {
  const index = filled(10_000);
  t.deepEqual(entriesAfter(index, 0, 1), [{ cursor: 10, instance: 1, offset: 1, item_bytes: 100 }]);
  t.deepEqual(entriesAfter(index, 50_005, 1)[0]?.cursor, 50_010);
  t.deepEqual(
    entriesAfter(index, 40_950, 3).map((entry) => entry.cursor),
    [40_960, 40_970, 40_980],
  );
  t.deepEqual(entriesAfter(index, 100_000, 5), []);
  t.is(index.countAfter(99_990), 1);
  t.is(index.lastCursor, 100_000);
});

test('reading stops at the byte limit but returns at least one entry', (t) => {
  const index = filled(10);
  t.is(entriesAfter(index, 0, 10, 250).length, 3);
  t.is(entriesAfter(index, 0, 10, 1).length, 1);
});

test('compacts full chunks, and uses 640 bytes for a queue with one item', (t) => {
  // Per entry: 4 bytes for the cursor, 2 for the instance, and 1 for each of the other three columns.
  t.true(filled(1_000_000).memoryBytes / 1_000_000 <= 9.2);
  t.is(filled(1).memoryBytes, 640);
});

test('compacted chunks preserve values of every width', (t) => {
  const index = new QueueIndex();
  const entries = Array.from({ length: 20_000 }, (_, at) => {
    const entry = {
      cursor: 1 + at * (at < 10_000 ? 1 : 100),
      instance: 1 + at,
      offset: at * 200,
      item_bytes: at * 100,
    };
    index.append(entry.cursor, entry.instance, entry.offset, entry.item_bytes, 0xffff_ffff - at);
    return entry;
  });
  t.deepEqual(entriesAfter(index, 0, entries.length), entries);
});

test('trim removes entries up to a cursor but keeps the requested minimum', (t) => {
  const index = filled(10_000);
  t.is(index.trim(50_000, 0), 5_000);
  t.is(index.firstCursor, 50_010);
  t.is(index.trim(100_000, 100), 4_900);
  t.is(index.items, 100);
  t.is(entriesAfter(index, 0, 1)[0]?.cursor, 99_010);
  t.is(index.trim(100_000, 0), 100);
  t.is(index.memoryBytes, 0);
  t.is(index.firstCursor, null);
  index.append(200_000, 20_000, 0, 1);
  t.is(index.items, 1);
});

test('cursors and instances may lie further apart than 32 bits', (t) => {
  const index = new QueueIndex();
  index.append(1, 1, 0, 1);
  index.append(2 ** 40, 2 ** 35, 5, 6);
  index.append(2 ** 52, 2 ** 50, 7, 8);
  t.deepEqual(entriesAfter(index, 1, 9), [
    { cursor: 2 ** 40, instance: 2 ** 35, offset: 5, item_bytes: 6 },
    { cursor: 2 ** 52, instance: 2 ** 50, offset: 7, item_bytes: 8 },
  ]);
});

test('rejects a cursor that does not increase', (t) => {
  const index = filled(2);
  t.throws(() => index.append(20, 3, 0, 1), { message: /increase strictly/ });
});

test('behaves as a sorted array', (t) => {
  const step = fc.oneof(
    fc.record({ add: fc.integer({ min: 1, max: 300 }) }),
    fc.record({ trim: fc.nat(2000), kept: fc.nat(50) }),
    fc.record({ after: fc.nat(2000) }),
  );
  fc.assert(
    fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
      const index = new QueueIndex();
      let model: number[] = [];
      let cursor = 0;
      let trimmed_through = 0;
      for (const action of steps) {
        if ('add' in action) {
          for (let i = 0; i < action.add; i++) {
            cursor += 1 + (i % 3);
            index.append(cursor, cursor, 0, 1);
            model.push(cursor);
          }
        } else if ('trim' in action) {
          const kept = model.slice(Math.max(0, model.length - action.kept));
          index.trim(action.trim, action.kept);
          const before = model;
          model = model.filter((one) => one > action.trim || kept.includes(one));
          trimmed_through = before[before.length - model.length - 1] ?? trimmed_through;
          t.is(index.trimmedThrough, trimmed_through);
        } else {
          const expected = model.filter((one) => one > action.after);
          t.deepEqual(
            entriesAfter(index, action.after, 7).map((entry) => entry.cursor),
            expected.slice(0, 7),
          );
          t.is(index.after(action.after)?.cursor, expected[0]);
          t.is(index.countAfter(action.after), expected.length);
        }
        t.is(index.items, model.length);
      }
    }),
    { numRuns: 50 },
  );
});

/** A message table at the borders of its chunks, and how much of it a search reads. */
import test from 'ava';
import { PositionSet } from '../../../../../src/ts/store/queue/collections/position_set.js';
import { type MessageRef, REF_BYTES } from '../../../../../src/ts/store/queue/tables/message_ref.js';
import { MessageTable } from '../../../../../src/ts/store/queue/tables/message_table.js';
import { CHUNK_REFS_MAX, LANE_BYTES, RefChunk } from '../../../../../src/ts/store/queue/tables/ref_chunk.js';
import { generatorsOf } from '../../../../support/random.js';
import { refAt } from './stepped.js';

/** The length of a table with three full chunks. */
const COUNT = 3 * CHUNK_REFS_MAX;
/** A search that visits no chunk reference by reference reads fewer fields than this. */
const FEW_READS = CHUNK_REFS_MAX / 8;

/** `make` gets the numbers from 1 on. By default, the id, time and instance of a reference equal its position. */
function tableOf(count: number, make = (number: number) => refAt(number, { time_ms: number })): MessageTable {
  const table = new MessageTable();
  for (let number = 1; number <= count; number += 1) table.append(make(number));
  return table;
}

function setOf(first: number, last: number): PositionSet {
  const set = new PositionSet();
  set.addRange(first, last);
  return set;
}

const positionsOf = (refs: Iterable<MessageRef>) => Array.from(refs, ({ position }) => position);

/** The number of fields that a search reads. */
function readsOf(search: () => unknown): number {
  const { field } = RefChunk.prototype;
  let reads = 0;
  RefChunk.prototype.field = function (index, offset) {
    reads += 1;
    return field.call(this, index, offset);
  };
  try {
    search();
  } finally {
    RefChunk.prototype.field = field;
  }
  return reads;
}

test('a table refuses to append a position that it already has', (t) => {
  t.throws(() => tableOf(1).append(refAt(1)), { message: /positions increase/ });
});

test('a reference that is put into a full chunk takes its place, and displaces none', (t) => {
  const table = tableOf(CHUNK_REFS_MAX, (number) => refAt(2 * number));
  table.put(refAt(5));
  const positions = positionsOf(table.from(0));
  t.deepEqual(positions.slice(0, 4), [2, 4, 5, 6]);
  t.is(positions.length, CHUNK_REFS_MAX + 1);
  t.true(table.has(2 * CHUNK_REFS_MAX));
});

test('a lookup finds a reference in an earlier chunk than the last lookup', (t) => {
  const table = tableOf(CHUNK_REFS_MAX + 1);
  t.true(table.has(CHUNK_REFS_MAX + 1));
  t.true(table.has(1));
});

test('lanes count against the state only while some reference has one', (t) => {
  const table = tableOf(2, (number) => refAt(number, { lane: number - 1 }));
  t.is(table.state_bytes, 2 * (REF_BYTES + LANE_BYTES));
  table.clear();
  table.append(refAt(1));
  t.is(table.state_bytes, REF_BYTES);
});

test('two chunks that have become nearly empty give back their memory', (t) => {
  const table = tableOf(CHUNK_REFS_MAX + 2);
  table.removeBefore(CHUNK_REFS_MAX);
  table.remove(CHUNK_REFS_MAX + 2);
  t.true(table.memory_bytes < 100 * REF_BYTES);
});

test('lowering times takes one step for each reference that it changes', (t) => {
  let steps = 0;
  tableOf(3).lowerTimes(1, () => ++steps > 0);
  t.is(steps, 2);
});

test('the removal of a range spares its end, even if that is the last reference of a chunk', (t) => {
  const table = tableOf(3);
  table.removeBetween(1, 3);
  t.deepEqual(positionsOf(table.from(0)), [3]);
});

const REMOVALS: Record<string, (table: MessageTable) => void> = {
  'its front': (table) => table.removeBefore(CHUNK_REFS_MAX + 1),
  'a range': (table) => table.removeBetween(1, CHUNK_REFS_MAX + 1),
  everything: (table) => table.clear(),
};

for (const [what, remove] of Object.entries(REMOVALS)) {
  test(`the index of a table's positions follows the removal of ${what}`, (t) => {
    const table = tableOf(CHUNK_REFS_MAX + 1);
    table.indexPositions();
    remove(table);
    t.deepEqual([...table.positionsFrom(0).from(0)], positionsOf(table.from(0)));
  });
}

test('the references outside of some sets end with the last one up to a time', (t) => {
  t.deepEqual(positionsOf(tableOf(5).outside([setOf(2, 2)], 3)), [1, 3]);
});

test('the sum of a set leaves out the positions that the table lacks', (t) => {
  const table = tableOf(3, (number) => refAt(2 * number));
  t.is(table.sumOf(setOf(2, 4), 10)?.count, 2);
});

test('a chunk without members of a set does not count against the reads of its sum', (t) => {
  t.is(tableOf(10).sumOf(setOf(20, 30), 0)?.count, 0);
});

test('the first reference to a message is found only below the given position', (t) => {
  const table = tableOf(3);
  t.is(table.firstWithId(2, 3)?.position, 2);
  t.is(table.firstWithId(2, 2), undefined);
});

test('a search for many ids finds the lowest and the highest id of a chunk, and nothing else', (t) => {
  const table = tableOf(2 * CHUNK_REFS_MAX);
  const absent = Array.from({ length: 40 }, (_, at) => COUNT + at);
  for (const id of [1, CHUNK_REFS_MAX]) t.deepEqual(positionsOf(table.withIds([...absent, id])), [id]);
});

test('a search for a redriven message asks only the two chunks that have it', (t) => {
  const half = 8 * CHUNK_REFS_MAX;
  const table = tableOf(2 * half, (number) => refAt(number, { id: ((number - 1) % half) + 1 }));
  const { indexOfId } = RefChunk.prototype;
  const asked = new Set();
  t.teardown(() => {
    RefChunk.prototype.indexOfId = indexOfId;
  });
  RefChunk.prototype.indexOfId = function (...args) {
    asked.add(this);
    return indexOfId.apply(this, args);
  };
  t.deepEqual(positionsOf(table.withId(COUNT)), [COUNT, half + COUNT]);
  t.is(asked.size, 2);
});

test('a search for an id agrees with a scan after every kind of change', (t) => {
  const random = generatorsOf(1)('changes');
  const table = tableOf(2 * COUNT, (number) => refAt(2 * number));
  const anyPosition = () => random.integer(1, table.last_position);
  const changes: ((id: number) => void)[] = [
    (id) => table.append(refAt(table.last_position + 1, { id })),
    (id) => table.put(refAt(anyPosition(), { id })),
    (id) => table.removeBetween(id, id + random.integer(1, 2 * CHUNK_REFS_MAX)),
    () => table.removeBefore((table.first?.position ?? 0) + random.integer(1, 200)),
    (id) => {
      for (let count = 0; count < 500; count += 1) table.append(refAt(table.last_position + 1, { id: id + count }));
    },
  ];
  for (let round = 0; round < 150; round += 1) {
    const id = anyPosition();
    random.pick(changes)(id);
    const all = [...table.from(0)];
    for (const wanted of [id, ...Array.from({ length: 5 }, () => random.pick(all).id)]) {
      t.deepEqual(positionsOf(table.withId(wanted)), positionsOf(all.filter((ref) => ref.id === wanted)));
    }
  }
});

test('the old references lie from one instance to below another', (t) => {
  t.deepEqual(positionsOf(tableOf(4).olderThan(4, 2)), [2, 3]);
  t.deepEqual(positionsOf(tableOf(4).olderThan(9)), [1, 2, 3, 4]);
});

/** No search changes this table. */
const PLAIN = tableOf(COUNT);

const QUICK_SEARCHES: Record<string, () => unknown> = {
  'the references outside of a set that has them all': () => [...PLAIN.outside([setOf(1, COUNT)])],
  'the references outside of a set, up to a time before the first': () => [...PLAIN.outside([], 0)],
  'the members of an empty set': () => [...PLAIN.select(0, 1, new PositionSet(), true)],
  'keys and lanes, if there are none': () => PLAIN.scan(() => undefined),
  'a message that was never delayed': () => PLAIN.firstWithId(COUNT),
  'the first reference to an id beyond those of every chunk': () => PLAIN.firstWithId(COUNT + 1),
  'all references to an id beyond those of every chunk': () => PLAIN.withId(COUNT + 1),
  'many ids beyond those of every chunk': () => PLAIN.withIds(Array.from({ length: 40 }, (_, at) => COUNT + 1 + at)),
  'old records, if there are none': () => [...PLAIN.olderThan(1)],
};

for (const [what, search] of Object.entries(QUICK_SEARCHES)) {
  test(`a table skips its chunks in a search for ${what}`, (t) => {
    // A chunk computes its lowest instance once.
    PLAIN.firstInstance();
    t.true(readsOf(search) < FEW_READS);
  });
}

test('the sum of all references reads none of them, although their positions have gaps', (t) => {
  const table = tableOf(CHUNK_REFS_MAX, (number) => refAt(2 * number));
  const all = table.positionsFrom(0);
  t.true(readsOf(() => table.sumOf(all)) < FEW_READS);
});

test('a search by id skips a chunk whose ids are scattered, and does not look beyond its last position', (t) => {
  const table = tableOf(CHUNK_REFS_MAX, (number) => refAt(number, { id: 10 * (CHUNK_REFS_MAX + 1 - number) }));
  t.true(readsOf(() => table.firstWithId(15, 1)) < FEW_READS);
  // The first search builds the chunk's filter.
  table.withId(10);
  t.true(readsOf(() => table.withIds([15])) < FEW_READS);
});

test('a search by id reads few references of a chunk whose ids ascend', (t) => {
  const table = tableOf(COUNT);
  t.true(readsOf(() => t.deepEqual(positionsOf(table.withId(COUNT - 1)), [COUNT - 1])) < FEW_READS);
});

test('the sum of a whole chunk without gaps needs no reads', (t) => {
  t.is(tableOf(10).sumOf(setOf(1, 10), 0)?.count, 10);
});

test.serial('the search outside some sets skips the chunks of a long backlog unread', (t) => {
  const count = 64 * CHUNK_REFS_MAX;
  const [table, backlog] = [tableOf(count), setOf(20_000, count - 1)];
  backlog.delete(70_000);
  const search = () => positionsOf(table.outside([backlog, setOf(2, 19_999)]));
  t.deepEqual(search(), [1, 70_000, count]);
  const whole = setOf(1, count);
  t.true(readsOf(() => [...table.outside([whole])]) < FEW_READS);
});

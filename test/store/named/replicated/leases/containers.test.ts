/** The general containers of a partition: their results against plain models, and the memory that they take. */
import test, { type ExecutionContext } from 'ava';
import { BloomFilter } from '../../../../../src/ts/store/queue/collections/bloom_filter.js';
import { ASCENDING, Heap } from '../../../../../src/ts/store/queue/collections/heap.js';
import { NumberMap } from '../../../../../src/ts/store/queue/collections/number_map.js';
import { PositionSet } from '../../../../../src/ts/store/queue/collections/position_set.js';
import { like } from '../../../../support/like.js';
import { Random } from '../../../../support/random.js';

const KIB = 1_024;
/** The number of positions in a page of a `PositionSet`, and the size of that page. */
const [PAGE, PAGE_BYTES] = [4_096, 520];

function numbers(first: number, last: number): number[] {
  return Array.from({ length: last - first + 1 }, (_, index) => first + index);
}

test('a Bloom filter passes all of its members, and less than 1 in 100 other numbers', (t) => {
  const filter = new BloomFilter(1_000);
  const members = numbers(1, 1_000);
  for (const member of members) filter.add(member);
  t.true(members.every((member) => filter.mayHave(member)));
  t.true(numbers(1_001, 6_000).filter((other) => filter.mayHave(other)).length < 50);
});

test('a cleared heap has only the items that were added afterwards', (t) => {
  const heap = new Heap(ASCENDING);
  heap.add(1);
  heap.clear();
  heap.add(2);
  t.deepEqual([...heap.values()], [2]);
});

/** Returns a list that gets the size in bytes of each table that a `NumberMap` allocates from now on. */
function watchTables(t: ExecutionContext): number[] {
  const sizes: number[] = [];
  const original = Float64Array;
  globalThis.Float64Array = new Proxy(original, {
    construct(_target, [length]: [number]) {
      sizes.push(length * original.BYTES_PER_ELEMENT);
      return new original(length);
    },
  });
  t.teardown(() => {
    globalThis.Float64Array = original;
  });
  return sizes;
}

/** Gives each of the keys from `first` to `last` a value, which is 0 to remove them. */
function setAll(map: NumberMap, first: number, last: number, value: number): NumberMap {
  for (let key = first; key <= last; key += 1) map.set(key, value);
  return map;
}

function sum(sizes: readonly number[]): number {
  return sizes.reduce((total, size) => total + size, 0);
}

test.serial('a small map whose size goes up and down allocates nothing', (t) => {
  const map = setAll(new NumberMap(), 1, 100, 7);
  const tables = watchTables(t);
  setAll(map, 1, 100, 0);
  t.is(map.size, 0);
  setAll(map, 101, 200, 7);
  t.is(map.size, 100);
  t.deepEqual(tables, []);
});

test.serial('a map takes at most 43 bytes for each entry, and halves its table as it empties', (t) => {
  const tables = watchTables(t);
  const map = setAll(new NumberMap(), 1, 7_000, 7);
  t.is(map.size, 7_000);
  t.is(tables.splice(0).at(-1), 256 * KIB);
  setAll(map, 1, 4_000, 0);
  t.deepEqual(tables, []);
  setAll(map, 4_001, 6_999, 0);
  t.deepEqual(tables, [128 * KIB, 64 * KIB]);
  t.deepEqual([map.size, map.get(6_999), map.get(7_000)], [1, 0, 7]);
});

test.serial('a large map grows in small steps, and returns to one small table when it is nearly empty', (t) => {
  const count = 50_000;
  const tables = watchTables(t);
  const map = setAll(new NumberMap(), 1, count, 7);
  t.true(numbers(1, count).every((key) => map.get(key) === 7));
  t.true(Math.max(...tables) <= KIB * KIB, 'no single resize is large');
  t.true(sum(tables.splice(0)) < 200 * count);
  setAll(map, 1, count - 1, 0);
  t.true(tables.length > 0 && sum(tables) < 32 * KIB);
  t.deepEqual([map.size, map.get(1), map.get(count)], [1, 0, 7]);
});

function positionSetOf(positions: readonly number[]): PositionSet {
  const set = new PositionSet();
  for (const position of positions) set.add(position);
  return set;
}

/** The positions at the edges of words and pages. */
const EDGES = [1, 2, 4].flatMap((page) => [0, 31, 32, PAGE - 1].map((bit) => page * PAGE + bit));

test('the intersection of two sets of positions has their common members, and changes neither', (t) => {
  const [first, second] = [EDGES.slice(0, 7), EDGES.slice(3)];
  const [one, other] = [positionSetOf(first), positionSetOf(second)];
  t.deepEqual([...one.intersection(other).from(0)], EDGES.slice(3, 7));
  t.deepEqual([[...one.from(0)], [...other.from(0)]], [first, second]);
});

test('a set of positions behaves like a plain set, and keeps only the pages that have a member', (t) => {
  const random = new Random(1);
  const set = new PositionSet();
  const model = new Set<number>();
  const operations: readonly ((position: number) => void)[] = [
    (position) => {
      t.is(set.add(position), !model.has(position));
      model.add(position);
    },
    (position) => t.is(set.delete(position), model.delete(position)),
    (position) => {
      const removed = EDGES.filter((edge) => edge >= position && edge < position + PAGE);
      set.deleteAll(positionSetOf(removed));
      for (const each of removed) model.delete(each);
    },
  ];
  for (let step = 0; step < 100; step += 1) {
    random.pick([...operations, ...operations.slice(0, 1)])(random.pick(EDGES));
    const members = EDGES.filter((edge) => model.has(edge));
    const pages = new Set(members.map((member) => Math.floor(member / PAGE)));
    const last = random.pick(EDGES);
    t.deepEqual(
      {
        listed: [...set.from(0)],
        found: EDGES.filter((edge) => set.has(edge)),
        count: set.count,
        count_to_last: set.countIn(0, last),
        bytes: set.bytes,
      },
      {
        listed: members,
        found: members,
        count: members.length,
        count_to_last: members.filter((member) => member <= last).length,
        bytes: pages.size * PAGE_BYTES,
      },
    );
  }
});

test('a position below the first page is no member, however far below it lies', (t) => {
  t.false(positionSetOf([2 ** 32 + 5]).has(5));
});

test('a range that ends at the first position of a page includes that position', (t) => {
  t.is(positionSetOf([1, PAGE]).countIn(1, PAGE), 2);
});

test('a cleared set of positions is empty', (t) => {
  const set = positionSetOf(EDGES);
  set.clear();
  like(t, set, { count: 0, bytes: 0, first: Number.POSITIVE_INFINITY });
});

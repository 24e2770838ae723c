/** Compares the indexes of a partition's table with plain arrays, and bounds the work of their searches. */
import { deepStrictEqual as equal } from 'node:assert';
import { mock } from 'node:test';
import test from 'ava';
import { PositionSet } from '../../../../../../src/ts/store/queue/collections/position_set.js';
import { FirstCopies } from '../../../../../../src/ts/store/queue/lanes/first_copies.js';
import { KeyChains } from '../../../../../../src/ts/store/queue/lanes/key_chains.js';
import { LaneLists } from '../../../../../../src/ts/store/queue/lanes/lane_lists.js';
import type { MessageRef } from '../../../../../../src/ts/store/queue/tables/message_ref.js';
import { MessageTable } from '../../../../../../src/ts/store/queue/tables/message_table.js';
import { Random } from '../../../../../support/random.js';
import { refAt, upTo } from '../stepped.js';

const KEY = 7;
const LANE = 16;

function tableOf(count: number): MessageTable {
  const table = new MessageTable();
  for (const position of upTo(count)) table.append(refAt(position));
  return table;
}

test('the chain of a key is in the order of positions, in whatever order its messages join and leave', (t) => {
  const positions = upTo(12);
  const keyOf = (position: number) => 1 + (position % 2);
  const [chains, linked, random] = [new KeyChains(tableOf(positions.length)), new Set<number>(), new Random(1)];
  const checkNeighbours = (position: number): void => {
    const chain = positions.filter(
      (each) => linked.has(position) && linked.has(each) && keyOf(each) === keyOf(position),
    );
    equal(chains.previous(position), chain.findLast((each) => each < position) ?? 0);
    equal(chains.next(position), chain.find((each) => each > position) ?? 0);
  };
  t.notThrows(() => {
    for (let step = 0; step < 1_000; step += 1) {
      const position = random.pick(positions);
      if (random.chance(0.5)) {
        chains.link(position, keyOf(position));
        linked.add(position);
      } else {
        chains.unlink(position, keyOf(position));
        linked.delete(position);
      }
      if (random.chance(0.05)) chains.dropHints();
      positions.forEach(checkNeighbours);
    }
  });
});

test('a replay links each message of a key without a walk along its chain', (t) => {
  const count = 60;
  const table = tableOf(count);
  const chains = new KeyChains(table);
  chains.link(count, KEY);
  const reads = mock.method(table, 'link').mock;
  for (const position of upTo(count - 1)) chains.link(position, KEY);
  t.true(reads.callCount() < 6 * count, `${reads.callCount()} reads`);
});

/** A table with its index of first copies. */
class Copies {
  readonly table = new MessageTable();
  readonly redriven = new PositionSet();
  readonly index = new FirstCopies(this.table, this.redriven);
  #last_position = 100;

  add(id: number, is_redriven: boolean): MessageRef {
    this.#last_position += 1;
    const ref = refAt(this.#last_position, { id });
    this.table.append(ref);
    if (!is_redriven) return ref;
    this.redriven.add(ref.position);
    this.index.added(ref);
    return ref;
  }

  remove(ref: MessageRef): void {
    this.table.remove(ref.position);
    this.index.removed(ref, this.redriven.delete(ref.position));
  }
}

test('a redriven reference is a first copy exactly while the table has no earlier one of its message', (t) => {
  const [copies, random, ids] = [new Copies(), new Random(1), upTo(3)];
  const isRedriven = ({ position }: MessageRef) => copies.redriven.has(position);
  t.notThrows(() => {
    let refs: MessageRef[] = [];
    for (let step = 0; step < 500; step += 1) {
      if (refs.length < random.integer(1, 12)) copies.add(random.pick(ids), random.chance(0.6));
      else copies.remove(random.pick(refs));
      refs = [...copies.table.from(0)];
      const firsts = refs.filter((ref) => isRedriven(ref) && refs.find(({ id }) => id === ref.id) === ref);
      equal(
        [...copies.index.positions.from(0)],
        firsts.map(({ position }) => position),
      );
      for (const id of ids)
        equal(
          copies.index.hasCopy(id),
          refs.some((ref) => ref.id === id && isRedriven(ref)),
        );
    }
  });
});

test('a removal that cannot give its message a new first copy does not search the table', (t) => {
  const copies = new Copies();
  const [plain, only_copy] = [copies.add(1, false), copies.add(2, true)];
  copies.add(3, true);
  const later_copy = copies.add(3, true);
  const searches = mock.method(copies.table, 'firstWithId').mock;
  for (const ref of [plain, only_copy, later_copy]) copies.remove(ref);
  t.is(searches.callCount(), 0);
});

test('the list of a lane finds the same messages as a filter over the table', (t) => {
  const [table, members, random] = [new MessageTable(), new PositionSet(), new Random(1)];
  const [lists, lanes] = [new LaneLists(table), [LANE, 2 * LANE]];
  t.notThrows(() => {
    let refs: MessageRef[] = [];
    for (const step of upTo(600)) {
      if (refs.length < random.integer(1, 20)) {
        const ref = refAt(step, { lane: random.pick(lanes) });
        table.append(ref);
        lists.added(ref.lane, step);
        if (random.chance(0.7)) members.add(step);
      } else {
        const { lane, position } = random.pick(random.chance(0.5) ? refs.slice(0, 1) : refs);
        table.remove(position);
        members.delete(position);
        lists.removed(lane, position);
      }
      refs = [...table.from(0)];
      equal(lists.count, new Set(refs.map(({ lane }) => lane)).size);
      const [lane, first, last] = [random.pick(lanes), step - random.integer(0, 60), step - random.integer(0, 10)];
      const own = refs.filter((ref) => ref.lane === lane).map(({ position }) => position);
      const found = own.filter((position) => position >= first && position <= last && members.has(position));
      equal(lists.firstIn(lane, first, last, members), Math.min(...found));
      equal(lists.newest(lane), own.at(-1));
    }
  });
});

test('the list of a lane drops the positions that have left the table', (t) => {
  const table = tableOf(50);
  const lists = new LaneLists(table);
  for (const position of upTo(50)) lists.added(LANE, position);
  for (const position of upTo(50).slice(1)) {
    table.remove(position);
    lists.removed(LANE, position);
  }
  const reads = mock.method(table, 'has').mock;
  t.is(lists.newest(LANE), 1);
  t.true(reads.callCount() <= 2, `${reads.callCount()} reads`);
});

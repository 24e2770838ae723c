import test from 'ava';
import { DiskBudget } from '../../../src/ts/store/shared/disk_budget.js';
import { Timeline } from '../../../src/ts/store/shared/timeline.js';
import { SEGMENT_BYTES_DEFAULT as SEGMENT } from '../../../src/ts/wal/format/format.js';
import { fakeLog } from '../../paxos/storage/fake_log.js';

const MIB = 1024 * 1024;

/** A store with one Paxos group and no checkpoint, whose disk has just become full. */
class Store {
  low_on_space = true;
  tail_bytes = SEGMENT;
  room_bytes = 0;
  kept_bytes = 0;
  first_needed = 1;
  compactions = 0;
  readonly timeline = new Timeline();
  readonly budget: DiskBudget;

  constructor(state_bytes: number) {
    this.budget = new DiskBudget({
      log: this,
      reserve: this,
      groups: 1,
      sizesOf: () => ({ state_bytes, timeline: this.timeline, firstNeeded: () => this.first_needed }),
      hasSpace: () => false,
      compact: () => {
        this.compactions += 1;
      },
    });
    this.room_bytes = this.kept_bytes;
  }

  keep(bytes: number): void {
    this.kept_bytes = bytes;
  }

  state(): null {
    return null;
  }

  stats() {
    return fakeLog().log.stats();
  }

  /** Writes for as long as the budget admits it, and returns the number of bytes. */
  exhaust(kind: 'admitsWork' | 'admitsCarry'): number {
    const before = this.room_bytes;
    while (this.room_bytes > 0 && this.budget[kind](0, MIB)) {
      this.room_bytes -= MIB;
      this.tail_bytes -= MIB;
    }
    return before - this.room_bytes;
  }
}

for (const state_bytes of [0, 3 * MIB, 180 * MIB]) {
  test(`work leaves room to carry, and carrying leaves room to checkpoint a state of ${state_bytes} bytes`, (t) => {
    const store = new Store(state_bytes);
    t.true(store.exhaust('admitsWork') >= state_bytes + 12 * MIB);
    t.true(store.exhaust('admitsCarry') >= Math.max(8 * MIB, state_bytes / 2));
    t.true(store.room_bytes >= state_bytes + 8 * MIB);
  });
}

test('a disk that never had the reserve admits some work, and keeps room for a purge', (t) => {
  const store = new Store(180 * MIB);
  store.room_bytes = SEGMENT;
  t.is(store.exhaust('admitsWork'), 12 * MIB);
  store.exhaust('admitsCarry');
  t.is(store.room_bytes, 8 * MIB);
});

test('a master with space stops work before it uses up the reserve of full followers', (t) => {
  const store = new Store(180 * MIB);
  Object.assign(store, { low_on_space: false, room_bytes: 10 * store.kept_bytes });
  t.is(store.exhaust('admitsWork'), 192 * MIB);
});

test('a large checkpoint is requested once, when it frees as much as it takes', (t) => {
  const store = new Store(100 * MIB);
  for (let instance = 1; instance <= 300; instance += 1) store.timeline.note(instance, 0, MIB);
  const compactionsAt = (first_needed: number): number => {
    store.first_needed = first_needed;
    store.budget.watch();
    return store.compactions;
  };
  t.deepEqual([50, 101, 102, 150].map(compactionsAt), [0, 1, 1, 1]);
  store.exhaust('admitsWork');
  t.is(compactionsAt(150), 2, 'a smaller gain is enough once work has stopped');
});

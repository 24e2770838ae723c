import test from 'ava';
import { encode } from '../../../../src/ts/protocol/messages.js';
import { CommandKind, decodeCommand, encodeRelease } from '../../../../src/ts/store/host/state/command.js';
import { StoreStateMachine } from '../../../../src/ts/store/host/state/state_machine.js';
import { DELAY_FORMAT, encodeDelay } from '../../../../src/ts/store/numbered/delayed/command.js';
import { GroupDelayed } from '../../../../src/ts/store/numbered/delayed/state.js';
import { DueHeap } from '../../../../src/ts/store/shared/due_heap.js';
import { countSurvivors } from '../../../support/collector.js';
import { like } from '../../../support/like.js';
import { fc } from '../../../support/seeded.js';
import { addBody, testItem } from '../../requests.js';

function qitem(text: string): Uint8Array {
  return encode('QItem', testItem(text));
}

test('the heap pops items by due time and then by number', (t) => {
  fc.assert(
    fc.property(fc.array(fc.nat(9)), (times) => {
      const heap = new DueHeap();
      for (const [number, due_ms] of times.entries()) heap.push({ number, due_ms });
      const popped = times.map(() => heap.pop());
      const sorted = [...times.entries()].sort(([a, one], [b, other]) => one - other || a - b);
      t.deepEqual(
        popped,
        sorted.map(([number, due_ms]) => ({ number, due_ms })),
      );
      t.is(heap.pop(), undefined);
    }),
  );
});

test('returns each due item once, within the limits, and again after a requeue', (t) => {
  const group = new GroupDelayed();
  for (const due_ms of [30, 10, 20, 10, 40]) group.keep(1, due_ms, Buffer.alloc(100));
  const numbers = (now_ms: number, items_max = 10, bytes_max = 1_000): number[] =>
    group.due(now_ms, items_max, bytes_max).map(({ number }) => number);
  t.deepEqual(numbers(9), []);
  t.is(group.next_due_ms, 10);
  t.deepEqual(numbers(30, 10, 250), [2, 4]);
  t.deepEqual(numbers(30, 1), [3]);
  const due = group.due(30, 10, 1);
  t.deepEqual(
    due.map(({ number }) => number),
    [1],
    'the first item may exceed the byte limit',
  );
  t.is(group.next_due_ms, 40);
  t.true(group.take(1));
  t.false(group.take(1));
  group.requeue(due);
  t.is(group.next_due_ms, 40, 'a removed item is not requeued');
  group.requeue([{ number: 3, queue_id: 1, due_ms: 20, item: Buffer.alloc(100) }]);
  t.deepEqual(numbers(100), [3, 5]);
  for (const number of [2, 3, 4, 5]) t.true(group.take(number));
  t.deepEqual([group.count, group.bytes, group.next_due_ms], [0, 0, Number.POSITIVE_INFINITY]);
});

test('DELAY and the ADD that appends due items round-trip, and truncated commands are rejected', (t) => {
  const items = [
    { due_ms: 2 ** 50, sequence: 7, item: Buffer.from('one') },
    { due_ms: 0, sequence: 0, item: Buffer.alloc(0) },
  ];
  // `settled_below` is a producer's promise never to resend a lower sequence number to the queue.
  const delay = { time_ms: 2 ** 41, queue_id: 1999, producer: '0123456789abcdef', settled_below: 3, items };
  const bytes = Buffer.concat(encodeDelay(delay));
  t.deepEqual(decodeCommand(bytes), { kind: CommandKind.delay, ...delay });
  t.is(DELAY_FORMAT.decode(Buffer.concat(encodeDelay({ ...delay, producer: null }))).producer, null);
  const body = Buffer.from('08e807', 'hex');
  const release = Buffer.concat(encodeRelease(1, [2, 2 ** 52], body));
  t.is(release[1], 3);
  like(t, decodeCommand(release), { kind: CommandKind.add, timestamp_ms: 1, sequenced: false, body_offset: 30 });
  like(t, decodeCommand(release), { released: [2, 2 ** 52] });
  for (let length = 0; length < bytes.length; length += 1) {
    t.throws(() => decodeCommand(bytes.subarray(0, length)), { name: 'AssertionError' });
  }
  for (let length = 0; length <= 30; length += 1) {
    t.throws(() => decodeCommand(release.subarray(0, length)), { name: 'AssertionError' });
  }
});

test('appends a delayed item once even if its release is proposed repeatedly', (t) => {
  const machine = new StoreStateMachine(2);
  let instance = 0;
  const apply = (parts: readonly Uint8Array[]): readonly unknown[] => {
    instance += 1;
    return machine.apply(1, instance, [{ bytes: Buffer.concat(parts), offset: 20 }]);
  };
  const items = ['a', 'b'].map((text, i) => ({ due_ms: 10 + i, sequence: 0, item: qitem(text) }));
  const kept = apply(encodeDelay({ time_ms: 1, queue_id: 3, producer: null, settled_below: 0, items }));
  like(t, kept[0], { kept_items: 2, known_items: 2 });
  t.is(machine.lastCursor(1), 0);
  t.is(machine.ensureQueue(3).index.items, 0);
  const [first, second] = ['a', 'b'].map((text) => testItem(text));
  if (first === undefined || second === undefined) return t.fail('there are two items');
  like(t, apply(encodeRelease(2, [1], addBody(3, [first])))[0], { items: 1, first_cursor: 1 });
  // A new master proposes item 1 again, before it has applied the first release.
  like(t, apply(encodeRelease(2, [1, 2], addBody(3, [first, second])))[0], { items: 1 });
  like(t, apply(encodeRelease(2, [1, 2], addBody(3, [first, second])))[0], { items: 0 });
  t.deepEqual([machine.lastCursor(1), machine.features(1).delayed.count], [2, 0]);
  // The queue's `ledger` holds the count and digest of its appended items, for reconciliation.
  t.is(machine.ensureQueue(3).ledger.appended.items, 2);
});

test('stores a sequenced item once, and ignores it once its sequence number is below settled_below', (t) => {
  const machine = new StoreStateMachine(1);
  let instance = 0;
  const delay = (sequences: readonly number[], settled_below = 0): unknown => {
    instance += 1;
    const items = sequences.map((sequence) => ({ due_ms: 5, sequence, item: qitem(String(sequence)) }));
    const command = encodeDelay({ time_ms: 1, queue_id: 3, producer: '00000000000000ff', settled_below, items });
    return machine.apply(0, instance, [{ bytes: Buffer.concat(command), offset: 20 }])[0];
  };
  like(t, delay([1, 2]), { kept_items: 2, known_items: 2 });
  like(t, delay([2, 3]), { kept_items: 1, known_items: 2 });
  t.true(machine.features(0).delayed.take(2), 'item 2 is released');
  like(t, delay([2], 3), { kept_items: 0, known_items: 1 });
  like(
    t,
    delay([1, 4]),
    { kept_items: 1, known_items: 1 },
    'sequence number 1 is below settled_below, so it is ignored',
  );
  t.is(machine.features(0).delayed.count, 3);
});

test('frees released items even on a follower, which never asks for due items', async (t) => {
  const group = new GroupDelayed();
  for (let due_ms = 1; due_ms <= 20; due_ms += 1) group.keep(1, due_ms, Buffer.alloc(100));
  const items = [...group.all()].map((item) => new WeakRef(item));
  // The first item stays at the top of the heap, so the heap entries of the released items remain.
  for (let number = 2; number <= 20; number += 1) group.take(number);
  t.is(await countSurvivors(items, 1), 1);
});

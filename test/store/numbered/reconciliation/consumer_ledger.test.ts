/**
 * A `ConsumerLedger` compares a digest of the items delivered to a consumer group with a digest of the appended items.
 * A `Walk` is the list of items that one Get read. These tests check that the ledger reports every faulty delivery, and
 * reports nothing for any valid client or master behaviour.
 */
import test from 'ava';
import {
  type AppendDigests,
  ConsumerLedger,
  type Walk,
} from '../../../../src/ts/store/numbered/reconciliation/consumer_ledger.js';
import { WalkedItems } from '../../../../src/ts/store/numbered/reconciliation/walked_items.js';
import { type Digest, RunningDigest } from '../../../../src/ts/store/shared/digest.js';
import { like } from '../../../support/like.js';
import { fc } from '../../../support/seeded.js';

/** A fake queue whose items have the cursors 3, 6, 9 and so on. */
class Queue implements AppendDigests {
  known_from = 0;
  readonly cursors: number[] = [];

  grow(items: number): void {
    for (let i = 0; i < items; i += 1) this.cursors.push(3 * (this.cursors.length + 1));
  }

  digestAt(cursor: number): Digest | null {
    if (cursor < this.known_from) return null;
    const digest = new RunningDigest();
    for (const each of this.cursors) if (each <= cursor) digest.add(each, checksumOf(each));
    return digest.point();
  }

  walk(start: number, items: number, fault: (items: Item[]) => Item[] = (same) => same): Walk {
    const cursors = this.cursors.filter((cursor) => cursor > Math.max(start, this.known_from)).slice(0, items);
    // `WalkedItems` holds the cursors and checksums of the items that a Get has scanned.
    const walked = new WalkedItems();
    for (const { cursor, checksum } of fault(cursors.map((each) => ({ cursor: each, checksum: checksumOf(each) })))) {
      walked.push(cursor, checksum, cursor % 2 === 0);
    }
    return { start, end: cursors.at(-1) ?? start, items: walked };
  }
}

interface Item {
  readonly cursor: number;
  readonly checksum: number;
}

function checksumOf(cursor: number): number {
  return Math.imul(cursor, 0x9e37_79b1);
}

type Step =
  | { readonly type: 'grow'; readonly items: number }
  /** A Get that continues after the last delivery, or rewinds. It acknowledges `share` of the outstanding items. */
  | { readonly type: 'get'; readonly rewinds: boolean; readonly items: number; readonly share: number }
  /** A late reply to a Get that started before the latest ones. */
  | { readonly type: 'late'; readonly items: number; readonly share: number }
  | { readonly type: 'replicate' }
  | { readonly type: 'failover' }
  | { readonly type: 'trim' };

const share = fc.constantFrom(0, 0, 0.5, 1, 1, 1);
const steps: fc.Arbitrary<Step[]> = fc.array(
  fc.oneof(
    fc.record({ type: fc.constant('grow' as const), items: fc.nat(5) }),
    fc.record({ type: fc.constant('get' as const), rewinds: fc.boolean(), items: fc.nat(5), share }),
    fc.record({ type: fc.constant('get' as const), rewinds: fc.constant(false), items: fc.nat(5), share }),
    fc.record({ type: fc.constant('late' as const), items: fc.nat(5), share }),
    fc.constantFrom({ type: 'replicate' as const }, { type: 'failover' as const }, { type: 'trim' as const }),
  ),
  { maxLength: 40 },
);

/** Simulates the ledgers of a master and of the standby replica that takes over from it. */
class Run {
  readonly queue = new Queue();
  ledger = new ConsumerLedger();
  standby = new ConsumerLedger();
  prev = 0;
  next = 0;
  replicated_prev = 0;
  alarms = 0;

  play(step: Step): void {
    switch (step.type) {
      case 'grow':
        this.queue.grow(step.items);
        break;
      case 'get':
        this.#get(step.rewinds ? this.prev : this.next, step.items, step.share);
        break;
      case 'late':
        this.#get(Math.max(0, this.prev - 6), step.items, step.share);
        break;
      case 'replicate':
        this.standby.apply(this.ledger.acknowledged);
        this.ledger.apply(this.ledger.acknowledged);
        this.replicated_prev = this.prev;
        break;
      case 'failover':
        [this.ledger, this.standby] = [this.standby, this.ledger];
        this.prev = this.replicated_prev;
        this.next = this.prev;
        break;
      case 'trim':
        this.queue.known_from = this.replicated_prev;
    }
  }

  check(): void {
    if (this.ledger.check(this.queue) !== null) this.alarms += 1;
    if (this.standby.check(this.queue) !== null) this.alarms += 1;
  }

  #get(from: number, items: number, share_acknowledged: number): void {
    const outstanding = this.queue.cursors.filter((cursor) => cursor > this.prev && cursor <= this.next);
    const acknowledged = outstanding[Math.floor(outstanding.length * share_acknowledged) - 1] ?? this.prev;
    this.prev = Math.max(this.prev, acknowledged);
    const walk = this.queue.walk(Math.max(from, this.prev), items);
    this.ledger.commit(walk, this.prev, this.queue, null);
    this.next = Math.max(walk.end, this.prev);
  }
}

test('reports no mismatch for valid Gets, failovers and trims', (t) => {
  let delivered = 0;
  fc.assert(
    fc.property(steps, (history) => {
      const run = new Run();
      for (const step of history) {
        run.play(step);
        run.check();
      }
      t.is(run.alarms, 0);
      delivered += run.ledger.acknowledged.counters.delivered;
    }),
    { numRuns: 2_000 },
  );
  t.true(delivered > 200, `${delivered} items were acknowledged`);
});

test('reports a lost, duplicated, changed or reordered item with its cursor range', (t) => {
  // Six items with the cursors from 6 to 21.
  const faults: ((items: Item[]) => Item[])[] = [
    (items) => items.toSpliced(2, 1),
    (items) => items.with(2, { cursor: 12, checksum: 7 }),
    (items) => items.with(2, { cursor: 10, checksum: checksumOf(12) }),
    (items) =>
      items.with(2, { cursor: 12, checksum: checksumOf(15) }).with(3, { cursor: 15, checksum: checksumOf(12) }),
    (items) => items.toSpliced(2, 0, { cursor: 9, checksum: 1 }),
  ];
  for (const fault of faults) {
    const queue = new Queue();
    queue.grow(10);
    const ledger = new ConsumerLedger();
    ledger.commit(queue.walk(0, 1), 0, queue, null);
    ledger.commit(queue.walk(3, 0), 3, queue, null);
    t.is(ledger.check(queue), null);
    const walk = queue.walk(3, 6, fault);
    ledger.commit(walk, 3, queue, null);
    t.is(ledger.check(queue), null, 'not yet acknowledged');
    ledger.commit(queue.walk(walk.end, 0), walk.end, queue, null);
    const difference = ledger.check(queue);
    like(t, difference, { kind: 'delivery', from_cursor: 3, through_cursor: walk.end });
    if (difference === null) return;
    ledger.settle(difference);
    t.is(ledger.acknowledged.counters.mismatches, 1);
    t.is(ledger.check(queue), null, 'the mismatch is reported only once');
    ledger.commit(queue.walk(walk.end, 9), queue.walk(walk.end, 9).end, queue, null);
    t.is(ledger.check(queue), null, 'the digest restarts, so later items match again');
  }
});

test('reports a consumer whose outcome counts do not add up to the delivered items', (t) => {
  const queue = new Queue();
  queue.grow(6);
  const ledger = new ConsumerLedger();
  ledger.commit(queue.walk(0, 4), 0, queue, null);
  // Two of the four items were filtered out.
  const counts = { from_cursor: 0, handled: 1, retried: 1, dead_lettered: 0, dropped: 0 };
  t.is(ledger.commit(queue.walk(12, 2), 12, queue, counts), null);
  like(t, ledger.acknowledged.counters, { delivered: 2, filtered: 2, handled: 1, retried: 1 });
  // A repeated Get acknowledges nothing new, so its report is not counted again.
  t.is(ledger.commit(queue.walk(12, 2), 12, queue, counts), null);
  t.is(ledger.acknowledged.counters.handled, 1);
  const difference = ledger.commit(queue.walk(18, 2), 18, queue, { ...counts, from_cursor: 12 });
  like(t, difference, {
    kind: 'handling',
    from_cursor: 12,
    through_cursor: 18,
    expected: { items: 1 },
    found: { items: 2 },
  });
});

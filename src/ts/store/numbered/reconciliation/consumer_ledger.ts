/**
 * The delivery side of reconciliation for one queue and consumer group. The master computes a digest from the bytes of
 * its Get replies, and replicates the acknowledged part together with the cursors.
 *
 * The append digest is a running hash of the items appended to the queue. The delivery digest starts as a copy of the
 * append digest at some cursor, and is extended with each acknowledged item. Each such start begins a new epoch. Unless
 * an item was lost, duplicated, reordered or changed between the log and the reply, the two digests are equal at every
 * cursor. A mark is the delivery digest at one acknowledged cursor, together with its epoch and counters.
 */

import { CURSOR_NONE } from '../../shared/cursor.js';
import { type Digest, EMPTY_DIGEST, RunningDigest, sameDigest } from '../../shared/digest.js';
import type { Finding } from '../../shared/findings.js';
import { WalkedItems } from './walked_items.js';

/** Maximum number of delivered but unacknowledged items that are tracked (1.7 MB). Beyond it, a new epoch starts. */
const PENDING_ITEMS_MAX = 131_072;

/** Lifetime counters of one queue and consumer group. */
export interface DeliveryCounts {
  /** Acknowledged items that were in a reply. */
  readonly delivered: number;
  /** Acknowledged items that a consumer group mask or a skip rule filtered out. */
  readonly filtered: number;
  /** This and the next three counters are outcomes that consumers reported. C++ consumers report none. */
  readonly handled: number;
  readonly retried: number;
  readonly dead_lettered: number;
  readonly dropped: number;
  /**
   * Items that were not tracked, because retention deleted them before delivery, or because they fell between two
   * epochs.
   */
  readonly unaccounted: number;
  /** Number of mismatches found. */
  readonly mismatches: number;
}

/** The outcomes that a consumer reports for the items that it acknowledges. */
export interface HandledCounts {
  /** The acknowledged cursor in the reply that delivered the items. */
  readonly from_cursor: number;
  readonly handled: number;
  readonly retried: number;
  readonly dead_lettered: number;
  readonly dropped: number;
}

/** The delivery digest and counters up to an acknowledged cursor. Its bytes are defined in mark_bytes.ts. */
export interface DeliveryMark extends Digest {
  /** 0 until tracking has started. */
  readonly epoch: number;
  readonly cursor: number;
  readonly counters: DeliveryCounts;
}

/** The items that one Get read, delivered or filtered out, in the cursor range (start, end]. */
export interface Walk {
  readonly start: number;
  readonly end: number;
  readonly items: WalkedItems;
}

/** Access to the append digest of a queue. */
export interface AppendDigests {
  /** The lowest cursor at which the digest is known, or Infinity before the first AUDIT. */
  readonly known_from: number;
  /** The digest of all items up to `cursor`, or null if the cursor is below `known_from`. */
  digestAt(cursor: number): Digest | null;
}

/** A mismatch somewhere in the cursor range (from_cursor, through_cursor]. */
export interface Difference extends Omit<Finding, 'queue_id' | 'consumer_group'> {
  readonly kind: 'delivery' | 'handling';
}

const ZERO_COUNTS: DeliveryCounts = {
  delivered: 0,
  filtered: 0,
  handled: 0,
  retried: 0,
  dead_lettered: 0,
  dropped: 0,
  unaccounted: 0,
  mismatches: 0,
};

/** The mark of a consumer group that has not been tracked yet. */
export const NO_MARK: DeliveryMark = { epoch: 0, cursor: CURSOR_NONE, ...EMPTY_DIGEST, counters: ZERO_COUNTS };

/** Tracks the items delivered to one consumer group from one queue, and compares them with the appended items. */
export class ConsumerLedger {
  #replicated: DeliveryMark = NO_MARK;
  #acknowledged: DeliveryMark = NO_MARK;
  /** The items read after the acknowledged cursor, up to `#delivered_through`. */
  readonly #pending = new WalkedItems();
  #delivered_through = CURSOR_NONE;
  /** The cursor of the last comparison. A new mismatch must lie after it. */
  #compared_through = CURSOR_NONE;
  #checked: DeliveryMark = NO_MARK;

  /** The replicated mark. It is equal on all replicas that have applied the same instances. */
  get replicated(): DeliveryMark {
    return this.#replicated;
  }

  /** This replica's latest mark. On the master it can be ahead of the replicated one. */
  get acknowledged(): DeliveryMark {
    return this.#acknowledged;
  }

  /** Number of items that were read but are not acknowledged yet. */
  get pending_items(): number {
    return this.#pending.length;
  }

  /**
   * Records a Get that acknowledges the items up to `prev` and replies with the items of `walk`. Returns a difference
   * if the outcome counts that the consumer sent (`report`) do not add up to the number of delivered items.
   */
  commit(walk: Walk, prev: number, appends: AppendDigests, report: HandledCounts | null): Difference | null {
    if (!Number.isFinite(appends.known_from)) return null;
    const before = this.#acknowledged;
    this.#deliver(walk, appends);
    if (prev <= this.#acknowledged.cursor) return null;
    if (prev > this.#delivered_through) {
      this.#startEpoch(Math.max(prev, appends.known_from), appends);
      return null;
    }
    this.#acknowledge(prev);
    if (report === null || before.epoch !== this.#acknowledged.epoch || report.from_cursor !== before.cursor)
      return null;
    return this.#report(report, before);
  }

  /** Applies a mark from a CURSORS command. */
  apply(mark: DeliveryMark): void {
    if (!isAhead(mark, this.#replicated)) return;
    this.#replicated = mark;
    if (isAhead(mark, this.#acknowledged)) this.#adopt(mark);
  }

  /** Restores the mark from a checkpoint. */
  restore(mark: DeliveryMark): void {
    this.#replicated = mark;
    this.#checked = mark;
    this.#compared_through = mark.cursor;
    this.#adopt(mark);
  }

  /** Compares the latest mark with this replica's append digest. Returns null if they match or cannot be compared. */
  check(appends: AppendDigests): Difference | null {
    const mark = this.#acknowledged;
    if (mark === this.#checked || mark.epoch === 0) return null;
    this.#checked = mark;
    const expected = appends.digestAt(mark.cursor);
    if (expected === null) return null;
    const from_cursor = Math.min(this.#compared_through, mark.cursor);
    this.#compared_through = mark.cursor;
    if (sameDigest(expected, mark)) return null;
    const found = { items: mark.items, a: mark.a, b: mark.b };
    return { kind: 'delivery', from_cursor, through_cursor: mark.cursor, expected, found };
  }

  /** Counts a mismatch on the master. A delivery mismatch also starts a new epoch, so that it is reported only once. */
  settle(difference: Difference): void {
    const { counters } = this.#acknowledged;
    const counted = { ...this.#acknowledged, counters: { ...counters, mismatches: counters.mismatches + 1 } };
    this.#acknowledged =
      difference.kind === 'delivery' ? { ...counted, ...difference.expected, epoch: counted.epoch + 1 } : counted;
    this.#checked = this.#acknowledged;
  }

  /** Applies a replay: starts `epoch` at `cursor`, where the append digest is `point`. */
  replay(epoch: number, cursor: number, point: Digest): void {
    this.#replicated = { epoch, cursor, ...point, counters: this.#replicated.counters };
    this.#compared_through = cursor;
    this.#adopt(this.#replicated);
  }

  #deliver({ start: walk_start, end, items }: Walk, appends: AppendDigests): void {
    const start = Math.max(walk_start, appends.known_from);
    if (this.#acknowledged.epoch === 0 || start > this.#delivered_through) this.#startEpoch(start, appends);
    // Redelivered items replace their earlier deliveries.
    const kept_through = Math.max(start, this.#acknowledged.cursor);
    this.#pending.dropAfter(kept_through);
    this.#pending.pushAfter(kept_through, items);
    this.#delivered_through = Math.max(end, kept_through);
    // Bound the memory for a consumer that fetches but never acknowledges.
    if (this.#pending.length > PENDING_ITEMS_MAX) this.#startEpoch(this.#delivered_through, appends);
  }

  #acknowledge(prev: number): void {
    const { epoch, counters, items } = this.#acknowledged;
    const digest = new RunningDigest(this.#acknowledged);
    const delivered = this.#pending.takeInto(digest, prev);
    const filtered = digest.items - items - delivered;
    const counted = {
      ...counters,
      delivered: counters.delivered + delivered,
      filtered: counters.filtered + filtered,
    };
    this.#acknowledged = { epoch, cursor: prev, ...digest.point(), counters: counted };
  }

  #report({ handled, retried, dead_lettered, dropped }: HandledCounts, before: DeliveryMark): Difference | null {
    const { counters, cursor } = this.#acknowledged;
    this.#acknowledged = {
      ...this.#acknowledged,
      counters: {
        ...counters,
        handled: counters.handled + handled,
        retried: counters.retried + retried,
        dead_lettered: counters.dead_lettered + dead_lettered,
        dropped: counters.dropped + dropped,
      },
    };
    const expected = { ...EMPTY_DIGEST, items: counters.delivered - before.counters.delivered };
    const found = { ...EMPTY_DIGEST, items: handled + retried + dead_lettered + dropped };
    if (found.items === expected.items) return null;
    return { kind: 'handling', from_cursor: before.cursor, through_cursor: cursor, expected, found };
  }

  /** Starts a new epoch from the append digest at `cursor`. */
  #startEpoch(cursor: number, appends: AppendDigests): void {
    const point = appends.digestAt(cursor);
    if (point === null) return;
    const { epoch, items, counters } = this.#acknowledged;
    // A consumer group that is tracked for the first time has missed nothing.
    const missed = epoch === 0 ? 0 : Math.max(0, point.items - items);
    const counted = { ...counters, unaccounted: counters.unaccounted + missed };
    this.#adopt({ epoch: epoch + 1, cursor, ...point, counters: counted });
    this.#compared_through = cursor;
  }

  #adopt(mark: DeliveryMark): void {
    this.#acknowledged = mark;
    this.#delivered_through = mark.cursor;
    this.#pending.dropAfter(CURSOR_NONE);
  }
}

function isAhead(mark: DeliveryMark, other: DeliveryMark): boolean {
  return mark.epoch === other.epoch ? mark.cursor > other.cursor : mark.epoch > other.epoch;
}

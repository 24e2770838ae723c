/**
 * The out side of one queue and consumer group: what was handed out, computed from the bytes of the replies, and what of it was
 * acknowledged. The master keeps it as it answers; the part that is acknowledged goes to all replicas with the cursors.
 *
 * Its digest begins where the in side's stood at some cursor (an epoch) and goes on with the items of the replies. As long as
 * nothing was lost, doubled, reordered or changed between the log and the consumers, it equals the in side at every cursor.
 */
import { CURSOR_NONE } from '../queue/cursors.js';
import { type Digest, EMPTY_DIGEST, RunningDigest, sameDigest } from '../queue/digest.js';
import { WalkedItems } from './walked_items.js';

/** Items that were handed out and not acknowledged are followed up to so many; then a new epoch begins (1.7 MB). */
export const PENDING_ITEMS_MAX = 131_072;

/** What happened to the items of a queue, for one consumer group, since the queue began. */
export interface DeliveryCounts {
  /** Acknowledged items that were in a reply. */
  readonly delivered: number;
  /** Acknowledged items that a group mask or a skip rule held back. */
  readonly passed_over: number;
  /** What consumers said that became of the delivered ones; those of the original say nothing. */
  readonly handled: number;
  readonly retried: number;
  readonly dead_lettered: number;
  readonly dropped: number;
  /** Items that went by without being followed: let go of by a limit, or between two epochs. */
  readonly unaccounted: number;
  /** How often in and out differed. */
  readonly mismatches: number;
}

/** What consumers did with the items of a fetch that they acknowledge. */
export interface HandledCounts {
  /** Where the fetch began: the acknowledged cursor of the reply. */
  readonly from_cursor: number;
  readonly handled: number;
  readonly retried: number;
  readonly dead_lettered: number;
  readonly dropped: number;
}

/** The out side up to an acknowledged cursor. */
export interface DeliveryMark extends Digest {
  /** 0: nothing was followed yet. */
  readonly epoch: number;
  readonly cursor: number;
  readonly tallies: DeliveryCounts;
}

/** Items that a Get walked over, in order. */
export interface Walk {
  /** The items behind this cursor, */
  readonly start: number;
  /** up to this one. */
  readonly end: number;
  readonly items: WalkedItems;
}

/** The in side of the queue. */
export interface AppendDigests {
  /** Chains are known from this cursor on. */
  readonly known_from: number;
  /** All items up to a cursor; null before `known_from`. */
  digestAt(cursor: number): Digest | null;
}

/** In and out differ. */
export interface Difference {
  readonly kind: 'delivery' | 'handling';
  /** Within the items behind this cursor, */
  readonly from_cursor: number;
  /** up to this one. */
  readonly through_cursor: number;
  readonly expected: Digest;
  readonly found: Digest;
}

const NO_TALLIES: DeliveryCounts = {
  delivered: 0,
  passed_over: 0,
  handled: 0,
  retried: 0,
  dead_lettered: 0,
  dropped: 0,
  unaccounted: 0,
  mismatches: 0,
};

/** Nothing was followed yet. */
export const NO_MARK: DeliveryMark = { epoch: 0, cursor: CURSOR_NONE, ...EMPTY_DIGEST, tallies: NO_TALLIES };

/** See the head of this file. */
export class ConsumerLedger {
  #replicated: DeliveryMark = NO_MARK;
  #acknowledged: DeliveryMark = NO_MARK;
  /** The items of replies behind the acknowledged cursor, up to `#handed_through`. */
  readonly #pending = new WalkedItems();
  #handed_through = CURSOR_NONE;
  /** Up to here in and out were equal when they were compared. */
  #agreed_through = CURSOR_NONE;
  #checked: DeliveryMark = NO_MARK;

  /** What the log carries: equal on all replicas that applied as much. */
  get replicated(): DeliveryMark {
    return this.#replicated;
  }

  /** What this replica knows; ahead of the log on the master. */
  get acknowledged(): DeliveryMark {
    return this.#acknowledged;
  }

  /** Items that were handed out and not acknowledged. */
  get pending_items(): number {
    return this.#pending.length;
  }

  /** A Get acknowledged all up to `prev`, and its reply leaves with the items of `walk`. */
  commit(walk: Walk, prev: number, appends: AppendDigests, report: HandledCounts | null): Difference | null {
    if (!Number.isFinite(appends.known_from)) return null;
    const before = this.#acknowledged;
    this.#handOut(walk, appends);
    if (prev <= this.#acknowledged.cursor) return null;
    if (prev > this.#handed_through) {
      this.#rebase(Math.max(prev, appends.known_from), appends);
      return null;
    }
    this.#fold(prev);
    if (report === null || before.epoch !== this.#acknowledged.epoch || report.from_cursor !== before.cursor)
      return null;
    return this.#report(report, before);
  }

  /** The log says what a master acknowledged. */
  apply(mark: DeliveryMark): void {
    if (!isAhead(mark, this.#replicated)) return;
    this.#replicated = mark;
    if (isAhead(mark, this.#acknowledged)) this.#adopt(mark);
  }

  /** The state of a checkpoint. */
  restore(mark: DeliveryMark): void {
    this.#replicated = mark;
    this.#checked = mark;
    this.#agreed_through = mark.cursor;
    this.#adopt(mark);
  }

  /** Compares what this replica knows with its own in side; null if both agree, or nothing new can be compared. */
  check(appends: AppendDigests): Difference | null {
    const mark = this.#acknowledged;
    if (mark === this.#checked || mark.epoch === 0) return null;
    this.#checked = mark;
    const expected = appends.digestAt(mark.cursor);
    if (expected === null) return null;
    const from_cursor = Math.min(this.#agreed_through, mark.cursor);
    this.#agreed_through = mark.cursor;
    if (sameDigest(expected, mark)) return null;
    const found = { items: mark.items, a: mark.a, b: mark.b };
    return { kind: 'delivery', from_cursor, through_cursor: mark.cursor, expected, found };
  }

  /** The master counts a difference, and a new epoch begins at the acknowledged cursor: each is reported once. */
  settle(difference: Difference): void {
    const { tallies } = this.#acknowledged;
    const counted = { ...this.#acknowledged, tallies: { ...tallies, mismatches: tallies.mismatches + 1 } };
    this.#acknowledged =
      difference.kind === 'delivery' ? { ...counted, ...difference.expected, epoch: counted.epoch + 1 } : counted;
    this.#checked = this.#acknowledged;
  }

  /** The items behind `cursor` are going to be handed out again, in a new epoch that begins with the in side's `point`. */
  replay(epoch: number, cursor: number, point: Digest): void {
    this.#replicated = { epoch, cursor, ...point, tallies: this.#replicated.tallies };
    this.#agreed_through = cursor;
    this.#adopt(this.#replicated);
  }

  #handOut({ start: walk_start, end, items }: Walk, appends: AppendDigests): void {
    const start = Math.max(walk_start, appends.known_from);
    if (this.#acknowledged.epoch === 0 || start > this.#handed_through) this.#rebase(start, appends);
    // What is handed out once more takes the place of what was handed out before.
    const kept_through = Math.max(start, this.#acknowledged.cursor);
    this.#pending.dropAfter(kept_through);
    this.#pending.pushAfter(kept_through, items);
    this.#handed_through = Math.max(end, kept_through);
    // Somebody fetches and never acknowledges: what is too much to remember is not followed.
    if (this.#pending.length > PENDING_ITEMS_MAX) this.#rebase(this.#handed_through, appends);
  }

  #fold(prev: number): void {
    const { epoch, tallies, items } = this.#acknowledged;
    const digest = new RunningDigest(this.#acknowledged);
    const delivered = this.#pending.takeInto(digest, prev);
    const passed_over = digest.items - items - delivered;
    const counted = {
      ...tallies,
      delivered: tallies.delivered + delivered,
      passed_over: tallies.passed_over + passed_over,
    };
    this.#acknowledged = { epoch, cursor: prev, ...digest.point(), tallies: counted };
  }

  #report({ handled, retried, dead_lettered, dropped }: HandledCounts, before: DeliveryMark): Difference | null {
    const { tallies, cursor } = this.#acknowledged;
    this.#acknowledged = {
      ...this.#acknowledged,
      tallies: {
        ...tallies,
        handled: tallies.handled + handled,
        retried: tallies.retried + retried,
        dead_lettered: tallies.dead_lettered + dead_lettered,
        dropped: tallies.dropped + dropped,
      },
    };
    const expected = { ...EMPTY_DIGEST, items: tallies.delivered - before.tallies.delivered };
    const found = { ...EMPTY_DIGEST, items: handled + retried + dead_lettered + dropped };
    if (found.items === expected.items) return null;
    return { kind: 'handling', from_cursor: before.cursor, through_cursor: cursor, expected, found };
  }

  /** Begins a new epoch where the in side stands at `cursor`. */
  #rebase(cursor: number, appends: AppendDigests): void {
    const point = appends.digestAt(cursor);
    if (point === null) return;
    const { epoch, items, tallies } = this.#acknowledged;
    // A group that comes for the first time has missed nothing.
    const missed = epoch === 0 ? 0 : Math.max(0, point.items - items);
    const counted = { ...tallies, unaccounted: tallies.unaccounted + missed };
    this.#adopt({ epoch: epoch + 1, cursor, ...point, tallies: counted });
    this.#agreed_through = cursor;
  }

  #adopt(mark: DeliveryMark): void {
    this.#acknowledged = mark;
    this.#handed_through = mark.cursor;
    this.#pending.dropAfter(CURSOR_NONE);
  }
}

function isAhead(mark: DeliveryMark, other: DeliveryMark): boolean {
  return mark.epoch === other.epoch ? mark.cursor > other.cursor : mark.epoch > other.epoch;
}

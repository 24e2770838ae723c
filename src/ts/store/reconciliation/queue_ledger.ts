/** The in side of one queue, computed from the bytes of the Adds as they are applied, and the out sides of its consumer groups. */

import { Chain, type ChainPoint, EMPTY_DIGEST } from '../queue/digest.js';
import type { QueueIndex } from '../queue/queue_index.js';
import { type DeliveryMark, GroupLedger, type InSide } from './consumer_ledger.js';
import type { LedgerSnapshot } from './section.js';

/** See the head of this file. */
export class QueueLedger implements InSide {
  /** All items ever added; replicated. */
  readonly appended = new Chain();
  /** The chain as it was when the log last said to remember it; null after a restart from a checkpoint. */
  audited: ChainPoint | null = EMPTY_DIGEST;
  /** Cursor of the newest item there was when the chain began, and how many there were; replicated. */
  since = 0;
  since_items = 0;
  readonly #groups = new Map<number, GroupLedger>();
  readonly #index: QueueIndex;
  #begins_later = false;
  readonly #isBegun: () => boolean;

  constructor(index: QueueIndex, isBegun: () => boolean) {
    this.#index = index;
    this.#isBegun = isBegun;
  }

  get known_from(): number {
    return this.#isBegun() ? Math.max(this.since, this.#index.chainKnownFrom) : Number.POSITIVE_INFINITY;
  }

  /** The consumer groups that were followed here. */
  groups(): Iterable<[number, GroupLedger]> {
    return this.#groups.entries();
  }

  /** Whether a mark is of an epoch before that which the log carries. */
  isStale(consumer_group: number, mark: DeliveryMark): boolean {
    return mark.epoch < (this.#groups.get(consumer_group)?.replicated.epoch ?? 0);
  }

  group(consumer_group: number): GroupLedger {
    let ledger = this.#groups.get(consumer_group);
    if (ledger === undefined) {
      ledger = new GroupLedger();
      this.#groups.set(consumer_group, ledger);
    }
    return ledger;
  }

  /** From here on the chain counts: on all replicas at the same instance. */
  begin(): void {
    this.since = this.#index.lastCursor;
    this.since_items = this.appended.items;
    this.appended.set({ items: this.since_items, a: 0, b: 0 });
    this.audited = this.appended.point();
    this.#index.beginChain();
  }

  /** The state of a checkpoint, before its items are found again. */
  restore({ since, since_items, appended, marks }: LedgerSnapshot): void {
    this.since = since;
    this.since_items = since_items;
    this.appended.set(appended);
    this.audited = null;
    for (const [consumer_group, mark] of marks) this.group(consumer_group).restore(mark);
    // What is kept may begin before the chain does.
    this.#begins_later = this.#index.chainKnownFrom < since;
  }

  /** Whether the item at `cursor`, which is found again, is the first one that the chain counts. */
  beginsBehind(cursor: number): boolean {
    if (!this.#begins_later || cursor <= this.since) return false;
    this.#begins_later = false;
    this.#index.beginChain();
    return true;
  }

  /** All items that are kept were found again. */
  restored(): void {
    if (this.#begins_later) this.#index.beginChain();
    this.#begins_later = false;
  }

  chainAt(cursor: number): ChainPoint | null {
    return cursor < this.known_from ? null : this.#index.chainAt(cursor, this.appended);
  }
}

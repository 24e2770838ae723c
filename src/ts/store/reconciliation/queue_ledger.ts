/** The in side of one queue, computed from the bytes of the Adds as they are applied, and the out sides of its consumer groups. */

import { type Digest, EMPTY_DIGEST, RunningDigest } from '../queue/digest.js';
import type { QueueIndex } from '../queue/queue_index.js';
import { type AppendDigests, ConsumerLedger, type DeliveryMark } from './consumer_ledger.js';
import type { LedgerSnapshot } from './section.js';

/** See the head of this file. */
export class QueueLedger implements AppendDigests {
  /** All items ever added; replicated. */
  readonly appended = new RunningDigest();
  /** The digest as it was when the log last said to remember it; null after a restart from a checkpoint. */
  audited: Digest | null = EMPTY_DIGEST;
  /** Cursor of the newest item there was when the digest began, and how many there were; replicated. */
  since = 0;
  since_items = 0;
  readonly #groups = new Map<number, ConsumerLedger>();
  readonly #index: QueueIndex;
  #begins_later = false;
  readonly #isBegun: () => boolean;

  constructor(index: QueueIndex, isBegun: () => boolean) {
    this.#index = index;
    this.#isBegun = isBegun;
  }

  get known_from(): number {
    return this.#isBegun() ? Math.max(this.since, this.#index.digestKnownFrom) : Number.POSITIVE_INFINITY;
  }

  /** The consumer groups that were followed here. */
  groups(): Iterable<[number, ConsumerLedger]> {
    return this.#groups.entries();
  }

  /** Whether a mark is of an epoch before that which the log carries. */
  isStale(consumer_group: number, mark: DeliveryMark): boolean {
    return mark.epoch < (this.#groups.get(consumer_group)?.replicated.epoch ?? 0);
  }

  group(consumer_group: number): ConsumerLedger {
    let ledger = this.#groups.get(consumer_group);
    if (ledger === undefined) {
      ledger = new ConsumerLedger();
      this.#groups.set(consumer_group, ledger);
    }
    return ledger;
  }

  /** From here on the digest counts: on all replicas at the same instance. */
  begin(): void {
    this.since = this.#index.lastCursor;
    this.since_items = this.appended.items;
    this.appended.set({ items: this.since_items, a: 0, b: 0 });
    this.audited = this.appended.point();
    this.#index.restartDigest();
  }

  /** The state of a checkpoint, before its items are found again. */
  restore({ since, since_items, appended, marks }: LedgerSnapshot): void {
    this.since = since;
    this.since_items = since_items;
    this.appended.set(appended);
    this.audited = null;
    for (const [consumer_group, mark] of marks) this.group(consumer_group).restore(mark);
    // What is kept may begin before the digest does.
    this.#begins_later = this.#index.digestKnownFrom < since;
  }

  /** Whether the item at `cursor`, which is found again, is the first one that the digest counts. */
  restartsDigestAt(cursor: number): boolean {
    if (!this.#begins_later || cursor <= this.since) return false;
    this.#begins_later = false;
    this.#index.restartDigest();
    return true;
  }

  /** All items that are kept were found again. */
  restored(): void {
    if (this.#begins_later) this.#index.restartDigest();
    this.#begins_later = false;
  }

  digestAt(cursor: number): Digest | null {
    return cursor < this.known_from ? null : this.#index.digestAt(cursor, this.appended);
  }
}

import { type Digest, EMPTY_DIGEST, RunningDigest } from '../../shared/digest.js';
import type { QueueIndex } from '../queue/queue_index.js';
import { type AppendDigests, ConsumerLedger, type DeliveryMark } from './consumer_ledger.js';
import type { LedgerSnapshot } from './section.js';

/**
 * The reconciliation state of one queue. It holds the append digest, a running hash of the appended items, and for each
 * consumer group a `ConsumerLedger` with the same hash of the delivered items. AUDIT is the replicated command that
 * starts the append digests and compares them between replicas.
 */
export class QueueLedger implements AppendDigests {
  /** The number of items ever appended, and the digest of those after `since`. Replicated. */
  readonly appended = new RunningDigest();
  /** The append digest as of the last AUDIT, or null if none has been recorded since a checkpoint was restored. */
  audited: Digest | null = EMPTY_DIGEST;
  /** The newest cursor and the item count at the first AUDIT, where the digest starts. Replicated. */
  since = 0;
  since_items = 0;
  readonly #groups = new Map<number, ConsumerLedger>();
  readonly #index: QueueIndex;
  #restart_pending = false;
  readonly #hasStarted: () => boolean;

  constructor(index: QueueIndex, hasStarted: () => boolean) {
    this.#index = index;
    this.#hasStarted = hasStarted;
  }

  /** The lowest cursor for which `digestAt` can return a digest; infinite until the ledger has started. */
  get known_from(): number {
    return this.#hasStarted() ? Math.max(this.since, this.#index.digestKnownFrom) : Number.POSITIVE_INFINITY;
  }

  /** The ledgers by consumer group. */
  groups(): Iterable<[number, ConsumerLedger]> {
    return this.#groups.entries();
  }

  /** Whether `mark`, a delivery digest, was computed before the last replicated restart (epoch) of that digest. */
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

  /** Restarts the digest after the newest item. The first AUDIT calls this, at the same instance on all replicas. */
  begin(): void {
    this.since = this.#index.lastCursor;
    this.since_items = this.appended.items;
    this.appended.set({ items: this.since_items, a: 0, b: 0 });
    this.audited = this.appended.point();
    this.#index.restartDigest();
  }

  /** Restores the ledger from a checkpoint. Call it before the queue's items are reindexed. */
  restore({ since, since_items, appended, marks }: LedgerSnapshot): void {
    this.since = since;
    this.since_items = since_items;
    this.appended.set(appended);
    this.audited = null;
    for (const [consumer_group, mark] of marks) this.group(consumer_group).restore(mark);
    // The oldest retained items may predate the start of the digest.
    this.#restart_pending = this.#index.digestKnownFrom < since;
  }

  /** Call for each reindexed item. Restarts the index's digest and returns true at the first item after `since`. */
  restartsDigestAt(cursor: number): boolean {
    if (!this.#restart_pending || cursor <= this.since) return false;
    this.#restart_pending = false;
    this.#index.restartDigest();
    return true;
  }

  /** Call after all retained items have been reindexed. */
  restored(): void {
    if (this.#restart_pending) this.#index.restartDigest();
    this.#restart_pending = false;
  }

  digestAt(cursor: number): Digest | null {
    return cursor < this.known_from ? null : this.#index.digestAt(cursor, this.appended);
  }
}

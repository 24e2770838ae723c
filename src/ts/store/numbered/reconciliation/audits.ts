/**
 * Compares the replicas with each other. Every replica keeps an append digest for each queue: a running hash of the
 * items appended to it, held in the queue's `ledger`. At each AUDIT command, all replicas record their digests. The
 * next AUDIT carries the digests that its proposer recorded, and every replica compares them with its own.
 */

import { type Digest, sameDigest } from '../../shared/digest.js';
import type { QueueState } from '../queue/queue_state.js';
import type { AuditCommand, AuditEntry } from './command.js';
import type { LedgerSnapshot, ReconciliationSnapshot } from './section.js';

/** A queue whose append digest differs between this replica and the proposer of an AUDIT. */
export interface Divergence {
  readonly queue_id: number;
  /** The instance at which both replicas recorded the digest. */
  readonly instance: number;
  /** The proposer's digest. */
  readonly expected: Digest;
  /** This replica's digest. */
  readonly found: Digest;
}

/** The outcome of this replica's AUDIT comparisons in all Paxos groups. It never affects the replicated state. */
export class AuditResults {
  /** Number of queue digests compared since the process started. */
  compared = 0;
  /** Divergences that have not been taken yet, at most one per queue. */
  readonly #divergences = new Map<number, Divergence>();

  /** Compares the digests in an AUDIT with those that this replica recorded at the same instance. */
  compare({ about, entries }: AuditCommand, queues: readonly QueueState[]): void {
    const by_id = new Map(queues.map((queue) => [queue.queue_id, queue]));
    for (const { queue_id, ...expected } of entries) {
      const found = by_id.get(queue_id)?.ledger.audited;
      // A queue that was restored from a checkpoint has no recorded digest yet.
      if (found === null || found === undefined) continue;
      this.compared += 1;
      if (!sameDigest(found, expected)) this.#divergences.set(queue_id, { queue_id, instance: about, expected, found });
    }
  }

  /** Returns the divergences found since the last call. */
  take(): Divergence[] {
    const divergences = [...this.#divergences.values()];
    this.#divergences.clear();
    return divergences;
  }
}

/**
 * The AUDIT state of one Paxos group. The first AUDIT restarts the digests of all its queues. Every replica therefore
 * starts them at the same instance, regardless of how many of the earlier items it has seen.
 */
export class GroupAudits {
  /** Instance of the last AUDIT, or 0 if there was none. Replicated. */
  last_instance: number;
  /** The digests recorded at the last AUDIT. The next AUDIT carries them. */
  recorded: readonly AuditEntry[] = [];
  /** Queues that received items since the last AUDIT. */
  readonly #changed = new Set<QueueState>();
  /** Ledgers from the snapshot that `restoreLedger` has not used yet, by queue id. */
  readonly #saved_ledgers: Map<number, LedgerSnapshot>;

  constructor({ last_audit, queues }: ReconciliationSnapshot) {
    this.last_instance = last_audit;
    this.#saved_ledgers = new Map(queues);
  }

  /** Whether another AUDIT would start, record or compare a digest. */
  get is_due(): boolean {
    return this.last_instance === 0 || this.#changed.size > 0 || this.recorded.length > 0;
  }

  /** Notes that items were appended to a queue. */
  changed(queue: QueueState): void {
    this.#changed.add(queue);
  }

  /** Applies an AUDIT to the queues of the Paxos group. */
  apply(instance: number, command: AuditCommand, queues: readonly QueueState[], results: AuditResults): void {
    if (this.last_instance === 0) for (const { ledger } of queues) ledger.begin();
    else if (command.about === this.last_instance) results.compare(command, queues);
    for (const { ledger } of this.#changed) ledger.audited = ledger.appended.point();
    const changed = [...this.#changed].toSorted((one, other) => one.queue_id - other.queue_id);
    this.recorded = changed.map(({ queue_id, ledger }) => ({ queue_id, ...ledger.appended.point() }));
    this.#changed.clear();
    this.last_instance = instance;
  }

  /** Restores a queue's ledger from the snapshot. A snapshot from before the first AUDIT has only the item count. */
  restoreLedger({ queue_id, ledger, added_items }: QueueState): void {
    const saved = this.#saved_ledgers.get(queue_id);
    this.#saved_ledgers.delete(queue_id);
    ledger.restore(saved ?? { since: 0, since_items: 0, appended: { items: added_items, a: 0, b: 0 }, marks: [] });
  }
}

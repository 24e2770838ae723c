/** The JSON messages of the RPC methods `Upgrade` and `Reconcile`, which operators call. */

/** Identifies the replicas of one store or one lock. */
export interface ClusterId {
  readonly topic_id: number;
  /** The `store_id` or `lock_id`. */
  readonly id: number;
}

/**
 * Asks a replica to raise the feature level of the Paxos groups that it leads to `level`. Level 0 only asks for the
 * current state.
 */
export interface UpgradeRequest extends ClusterId {
  readonly level: number;
}

/** A replica's state after an `UpgradeRequest`. */
export interface UpgradeResponse {
  readonly replica: number;
  /** The highest feature level that the replica supports. */
  readonly level_max: number;
  /** The feature level of each Paxos group, as far as the replica has applied its log. */
  readonly levels: readonly number[];
  /** The replica numbers of all members. */
  readonly members: readonly number[];
  /** The reasons why the replica refuses to raise the level; empty if it does not refuse. */
  readonly refusals: readonly string[];
}

/** The part of a replica's reply to `Reconcile` that concerns all queues. */
export interface ReconciliationSummary {
  readonly replica: number;
  /** True if this replica has found nothing since it started, and no master has ever recorded a mismatch. */
  readonly clean: boolean;
  /** Number of mismatches that masters have found over the life of the store. */
  readonly mismatches: number;
  /** Number of items that consumer groups passed without being tracked. */
  readonly unaccounted: number;
  /** Number of queue digests compared with the master's since this process started. */
  readonly compared: number;
  /** Number of check rounds since this process started. */
  readonly rounds: number;
  /** Number of Paxos groups that have not applied their first AUDIT command, which starts the digests. */
  readonly not_begun: number;
  readonly findings: readonly { readonly text: string }[];
}

/** Whether a replica reports no difference beyond the `known` past ones, which an operator has investigated. */
export function isClean({ findings, mismatches }: ReconciliationSummary, known: number): boolean {
  return findings.length === 0 && mismatches <= known;
}

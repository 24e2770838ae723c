/**
 * The reply of the `Reconcile` RPC, sent as JSON in a StringValue. All keys are part of the public interface.
 * Reconciliation compares each queue's append digest, a running hash of the appended items, with the delivery digest,
 * the same hash of the items that a consumer group received.
 */
import type { ReplicatedLog } from '../../../paxos/replicated_log.js';
import type { ReconciliationSummary } from '../../../protocol/operator.js';
import type { StoreStateMachine } from '../../host/state/state_machine.js';
import { formatDigest } from '../../shared/digest.js';
import { describeFinding, type Finding } from '../../shared/findings.js';
import type { QueueState } from '../queue/queue_state.js';
import type { DeliveryCounts } from './consumer_ledger.js';
import type { Reconciler } from './reconciler.js';

/** A `Finding` with its digests replaced by a description. */
export interface ReportedFinding extends Omit<Finding, 'expected' | 'found'> {
  readonly text: string;
}

/** The delivery digest and counters of one consumer group in a queue. */
export interface ReportedGroup {
  readonly consumer_group: number;
  readonly epoch: number;
  readonly acknowledged_cursor: number;
  /** The item count and the delivery digest at the acknowledged cursor. */
  readonly items: number;
  readonly digest: string;
  readonly pending_items: number;
  /** The `DeliveryCounts`, with `filtered` renamed to `passed_over`, the key that existing clients read. */
  readonly tallies: Omit<DeliveryCounts, 'filtered'> & { readonly passed_over: number };
}

/** The append digest of one queue, and the deliveries to its consumer groups. */
export interface ReportedQueue {
  readonly queue_id: number;
  readonly group: number;
  readonly last_cursor: number;
  /** The item count and the append digest. */
  readonly items: number;
  readonly digest: string;
  readonly consumer_groups: readonly ReportedGroup[];
}

/** The reconciliation status of one replica. */
export interface ReconciliationReport extends ReconciliationSummary {
  readonly findings: readonly ReportedFinding[];
  /** The requested queue, or null if none was requested or it is unused. */
  readonly queue: ReportedQueue | null;
}

/** Builds this replica's report, with the details of one queue if `queue_id` is given. */
export function reconciliationReport(
  log: Pick<ReplicatedLog, 'self' | 'groups'>,
  machine: StoreStateMachine,
  { findings, rounds }: Reconciler,
  queue_id: number | null,
): ReconciliationReport {
  const { mismatches, unaccounted } = totalsOf(machine.queues());
  const found = findings.all().map((finding) => {
    const { kind, consumer_group, from_cursor, through_cursor } = finding;
    return {
      kind,
      queue_id: finding.queue_id,
      consumer_group,
      from_cursor,
      through_cursor,
      text: describeFinding(finding),
    };
  });
  const queue = queue_id === null ? undefined : machine.queue(queue_id);
  return {
    replica: log.self,
    clean: found.length === 0 && mismatches === 0,
    mismatches,
    unaccounted,
    compared: machine.audit_results.compared,
    rounds,
    not_begun: Array.from({ length: log.groups }, (_, group) => group).filter(
      (group) => machine.features(group).audits.last_instance === 0,
    ).length,
    findings: found,
    queue: queue === undefined ? null : queueReport(queue),
  };
}

/** Sums the mismatches and untracked items over all queues and consumer groups. */
export function totalsOf(queues: Iterable<QueueState>): { mismatches: number; unaccounted: number } {
  const totals = { mismatches: 0, unaccounted: 0 };
  for (const { ledger } of queues) {
    for (const [, { acknowledged }] of ledger.groups()) {
      totals.mismatches += acknowledged.counters.mismatches;
      totals.unaccounted += acknowledged.counters.unaccounted;
    }
  }
  return totals;
}

function queueReport({ queue_id, group, index, ledger }: QueueState): ReportedQueue {
  const { appended } = ledger;
  const consumer_groups = [...ledger.groups()].map(([consumer_group, { acknowledged, pending_items }]) => {
    const { epoch, cursor, items } = acknowledged;
    const { delivered, filtered, ...others } = acknowledged.counters;
    const tallies = { delivered, passed_over: filtered, ...others };
    const digest = formatDigest(acknowledged);
    return { consumer_group, epoch, acknowledged_cursor: cursor, items, digest, pending_items, tallies };
  });
  const digest = formatDigest(appended);
  return { queue_id, group, last_cursor: index.lastCursor, items: appended.items, digest, consumer_groups };
}

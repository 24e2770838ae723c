/** What the method `Reconcile` of the store service answers with, as JSON in a StringValue. */
import type { ReplicatedLog } from '../../paxos/replicated_log.js';
import { formatDigest } from '../queue/digest.js';
import type { QueueState, StoreStateMachine } from '../state/state_machine.js';
import type { DeliveryCounts } from './consumer_ledger.js';
import { describeFinding, type FindingKind } from './findings.js';
import type { Reconciler } from './reconciler.js';

/** A difference, as `Finding` says it. */
export interface ReportedFinding {
  readonly kind: FindingKind;
  readonly queue_id: number;
  readonly consumer_group: number | null;
  readonly from_cursor: number;
  readonly through_cursor: number;
  readonly text: string;
}

/** A consumer group's account of a queue. */
export interface ReportedGroup {
  readonly consumer_group: number;
  readonly epoch: number;
  readonly acknowledged_cursor: number;
  /** Items up to there, and their digest, as they were handed out. */
  readonly items: number;
  readonly digest: string;
  readonly pending_items: number;
  readonly tallies: DeliveryCounts;
}

export interface ReportedQueue {
  readonly queue_id: number;
  readonly group: number;
  readonly last_cursor: number;
  /** Items that were added, and their digest. */
  readonly items: number;
  readonly digest: string;
  readonly consumer_groups: readonly ReportedGroup[];
}

export interface ReconciliationReport {
  readonly replica: number;
  /** Nothing was found, by this replica since its start, nor by a master before. */
  readonly clean: boolean;
  /** Differences that masters found, over the life of the store. */
  readonly mismatches: number;
  /** Items that went by without being followed. */
  readonly unaccounted: number;
  /** Comparisons of a queue with the master's, and rounds over all queues, since the start. */
  readonly compared: number;
  readonly rounds: number;
  /** Paxos groups whose digests have not begun. */
  readonly not_begun: number;
  readonly findings: readonly ReportedFinding[];
  /** The queue that was asked for. */
  readonly queue: ReportedQueue | null;
}

/** The report of this replica, with the account of one queue if asked for. */
export function reconciliationReport(
  log: Pick<ReplicatedLog, 'self' | 'groups'>,
  machine: StoreStateMachine,
  { findings, rounds }: Reconciler,
  queue_id: number | null,
): ReconciliationReport {
  const { mismatches, unaccounted } = totalsOf(machine.queues());
  const found = findings.all().map((finding) => {
    const { kind, consumer_group, from_cursor, through_cursor } = finding;
    const place = { queue_id: finding.queue_id, consumer_group, from_cursor, through_cursor };
    return { kind, ...place, text: describeFinding(finding) };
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

/** Over all queues and consumer groups. */
export function totalsOf(queues: Iterable<QueueState>): { mismatches: number; unaccounted: number } {
  const totals = { mismatches: 0, unaccounted: 0 };
  for (const { ledger } of queues) {
    for (const [, { acknowledged }] of ledger.groups()) {
      totals.mismatches += acknowledged.tallies.mismatches;
      totals.unaccounted += acknowledged.tallies.unaccounted;
    }
  }
  return totals;
}

function queueReport({ queue_id, group, index, ledger }: QueueState): ReportedQueue {
  const { appended } = ledger;
  const consumer_groups = [...ledger.groups()].map(([consumer_group, { acknowledged, pending_items }]) => {
    const { epoch, cursor, items, tallies } = acknowledged;
    const digest = formatDigest(acknowledged);
    return { consumer_group, epoch, acknowledged_cursor: cursor, items, digest, pending_items, tallies };
  });
  const digest = formatDigest(appended);
  return { queue_id, group, last_cursor: index.lastCursor, items: appended.items, digest, consumer_groups };
}

/**
 * The counts of events that a partition keeps, and that move with it. A store records them when a partition arrives or
 * leaves, so that all of its replicas can tell how many of the events happened in this store.
 */
import type { EventCount } from '../../../../protocol/messages.js';
import { dedupIdsOf } from '../../../features/dedup/state/dedup_ids.js';
import { schedulesOf } from '../../../features/schedules/state/state.js';
import { workflowsOf } from '../../../features/workflows/state/slot.js';
import { LaneGroup } from '../../../queue/lanes/lane_group.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';

/** Reads the counts of a partition. One is undefined until its feature is used. Snapshots contain these names. */
export const PARTITION_COUNTS = {
  sent: ({ sent }) => sent,
  expired_without_group: ({ expired }) => expired,
  unmatched: ({ unmatched, has_filters }) => (has_filters || unmatched > 0 ? unmatched : undefined),
  // A snapshot attaches the ids to any partition with sparse state, and must not make a series appear.
  replaced: (partition) => (partition.sparse === null ? undefined : (dedupIdsOf(partition)?.replaced_count ?? 0)),
  schedule_runs: (partition) => schedulesOf(partition)?.sent_runs,
  schedule_missed_runs: (partition) => schedulesOf(partition)?.missed_runs,
  steps: (partition) => workflowsOf(partition)?.step_count,
  failed_children: (partition) => workflowsOf(partition)?.failed_child_count,
} satisfies Record<string, (partition: Partition) => number | undefined>;

/** The same for a lease group in a partition. */
export const GROUP_COUNTS = {
  received: ({ leases }) => leases.issued,
  acknowledged: ({ ledger }) => ledger.outcomes.acknowledged,
  failed_attempts: (group) => (group instanceof LaneGroup ? group.outcomes.failed_count : 0),
  dead_lettered: ({ ledger }) => ledger.outcomes.dead_lettered,
  expired: ({ ledger }) => ledger.outcomes.expired,
  discarded: ({ ledger }) => ledger.outcomes.discarded,
  aborts: ({ aborts }) => aborts?.total,
} satisfies Record<string, (group: LeaseGroup) => number | undefined>;

/** Lists the counts of a partition and of its groups that are above 0. */
export function eventCountsOf(partition: Partition): EventCount[] {
  const counts = Object.entries(PARTITION_COUNTS).map(([name, read]) => ({
    name,
    group_id: 0,
    count: read(partition) ?? 0,
  }));
  for (const [group_id, group] of partition.groups) {
    for (const [name, read] of Object.entries(GROUP_COUNTS)) counts.push({ name, group_id, count: read(group) ?? 0 });
  }
  return counts.filter(({ count }) => count > 0);
}

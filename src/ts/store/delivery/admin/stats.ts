/** The counts of partitions and groups. All of them are kept up to date, so reading them scans no messages. */

import type { GroupStats, Init, PartitionStats } from '../../../protocol/messages.js';
import { waitingSendsOf } from '../../features/forwarding/state/waiting_sends.js';
import { currentCut, historyBytes, oldestInHistory } from '../../features/history/state/history.js';
import type { QueueContext } from '../../host/context.js';
import type { Times } from '../../queue/command.js';
import { WHOLE_GROUP } from '../../queue/lanes/holds.js';
import type { LaneGroup } from '../../queue/lanes/lane_group.js';
import type { Partition } from '../../queue/partition.js';
import { stayingCount } from '../../queue/tables/staying_letters.js';

/** The counts of a group that follow from the replicated state. */
type ReplicatedStats = Omit<GroupStats, 'workers' | keyof HoldStats>;
type HoldStats = Pick<GroupStats, 'held_until_ms' | 'held_tenants'>;

/** The counts of a partition that follow from the replicated state. */
export type PartitionCounts = Omit<PartitionStats, 'groups'> & { groups: ReplicatedStats[] };

/** The counts of a partition of a named queue, or of the lease groups of a pub. */
export function partitionStats(partition: Partition, wall_ms: number): PartitionCounts {
  const groups = partition.lane_groups.map((group) => groupStats(partition, group, wall_ms));
  return { groups, ...ownStats(partition, wall_ms) };
}

/** The counts of a partition without those of its groups. */
export function ownStats(partition: Partition, wall_ms: number): Omit<PartitionStats, 'groups'> {
  const { sent, unconsumed_bytes: bytes, expired, unmatched } = partition;
  const { count: waiting_sends, oldest_ms } = waitingSendsOf(partition);
  const [history_bytes, history_since_ms] = [historyBytes(partition), oldestInHistory(partition)?.time_ms ?? 0];
  const cut = currentCut(partition, wall_ms);
  return {
    sent,
    bytes,
    expired,
    unmatched,
    history_bytes,
    history_since_ms,
    history_cut_by: cut?.limit ?? '',
    history_cut_at_ms: cut?.ended_ms ?? 0,
    waiting_sends,
    oldest_waiting_send_age_ms: Math.max(0, wall_ms - oldest_ms),
  };
}

/**
 * The counts of a pub's queue for its cursor groups. Most dead letters belong to retry queues, which are no partitions.
 * So one partition in each store reports all those of the pub `dead_of_pub_id`, and the others pass 0. Those of a Paxos
 * group that another replica leads are counted as far as this replica has applied them.
 */
export function cursorStats(
  { options: { machine, log } }: QueueContext,
  queue_id: number,
  group_ids: readonly number[],
  dead_of_pub_id: number,
): Init<PartitionStats> {
  const queue = machine.queue(queue_id);
  const features = dead_of_pub_id === 0 ? [] : Array.from({ length: log.groups }, (_, each) => machine.features(each));
  const groups = group_ids.map((group_id) => {
    const dead = features.reduce((sum, { dead_letters }) => sum + dead_letters.countOf(dead_of_pub_id, group_id), 0);
    return { group_id, dead, ready: queue?.index.countAfter(queue.cursors.of(group_id).prev) };
  });
  return { sent: queue?.added_items, groups };
}

/** The counts of one lease group in a partition. */
export function groupStats(partition: Partition, group: LaneGroup, wall_ms: number): ReplicatedStats {
  const { ready, blocked, in_flight, delayed_count } = group.unsettled;
  const { acknowledged, dead_lettered, expired, discarded } = group.ledger.outcomes;
  const ready_count = group.backlog_count + ready.size + blocked.size;
  return {
    group_id: group.entry.group_id,
    ready: ready_count,
    in_flight: in_flight.size,
    delayed: partition.delayedCount(group) - (group.aborts?.delayed_count ?? 0) + delayed_count,
    dead: group.dead.count,
    staying_dead: stayingCount(group),
    blocked_keys: group.blocked_keys,
    deliverable: deliverableCount(group, ready_count),
    oldest_ready_age_ms: ready_count === 0 ? 0 : oldestReadyAgeMs(group, wall_ms),
    received: group.leases.issued,
    acknowledged,
    failed: group.outcomes.failed_count,
    dead_lettered,
    expired,
    discarded,
  };
}

/** The counts of the messages that wait for the first group of a partition. */
export function grouplessStats({ messages, delayed, history_end }: Partition, wall_ms: number): Init<GroupStats> {
  const oldest_ms = messages.firstFrom(history_end)?.time_ms ?? wall_ms;
  return {
    ready: messages.sumFrom(history_end).count,
    delayed: delayed.table.sum.count,
    oldest_ready_age_ms: Math.max(0, wall_ms - oldest_ms),
  };
}

/** The holds of one lease group in a partition. */
export function holdStats(group: LaneGroup, now: Times): HoldStats {
  return { held_until_ms: heldUntilMs(group, WHOLE_GROUP, now), held_tenants: group.scheduler.holds.tenant_count };
}

/** By the wall clock: when the hold of a tenant or of the `WHOLE_GROUP` ends, or 0 if there is none. */
export function heldUntilMs(group: LaneGroup, tenant_hash: number, { clock_ms, wall_ms }: Times): number {
  const left_ms = group.scheduler.holds.endOf(tenant_hash) - clock_ms;
  return left_ms > 0 ? wall_ms + left_ms : 0;
}

/**
 * Like `available`, but without the waits that end by themselves, such as a tenant's rate limit or the scheduling of a
 * replay. An autoscaler that saw 0 during one of them would stop the workers.
 */
function deliverableCount(group: LaneGroup, ready_count: number): number {
  if (group.entry.paused) return 0;
  const eligible_count = group.is_behind ? ready_count : group.scheduler.eligible_count;
  // A limit that was just lowered can be below the number of messages in flight.
  return Math.max(0, Math.min(eligible_count, group.free_slots));
}

function oldestReadyAgeMs(group: LaneGroup, wall_ms: number): number {
  const { ready, blocked } = group.unsettled;
  const refs = [ready.first?.ref, blocked.first?.ref, ...group.backlogFrom(0).map(([first]) => first)];
  return Math.max(0, wall_ms - Math.min(...refs.map((ref) => ref?.time_ms ?? wall_ms)));
}

/**
 * Purges one lease group of a partition, together with the delayed messages that the group would get.
 *
 * A group discards its own backlog and unsettled messages. The delayed messages belong to the partition, and another
 * group or the history may still need them. A purge therefore normally marks them for its group
 * (control/purged_delays.ts), and the group does not get them when they fall due. The group's ledger counts them as
 * entered and discarded at once. lanes/purge_matching.ts purges a single tenant or key.
 */

import type { KindFilter } from './lanes/kind_filter.js';
import { LaneGroup } from './lanes/lane_group.js';
import type { LeaseGroup } from './lease_group.js';
import type { Partition } from './partition.js';
import { hasFeature } from './stored_levels.js';
import { type MessageRef, MessageSum } from './tables/message_ref.js';

/** Discards a group's messages, and returns their number. Its dead letters stay. */
export function purgeGroup(partition: Partition, group: LeaseGroup): number {
  if (!purgesDelayed(partition) || partition.delayed.table.count === 0) return group.purge();
  const delayed_count =
    group instanceof LaneGroup && group.filter !== null
      ? purgeFilteredDelayed(partition, group, group.filter)
      : purgeAllDelayed(partition, group);
  return delayed_count + group.purge();
}

/** Whether a purge covers the delayed messages. Below feature level 5, it does so only in a queue with a single group. */
export function purgesDelayed({ groups, level }: Partition): boolean {
  return groups.size === 1 || hasFeature(level, 'purge_of_delayed');
}

/** Discards one delayed message for one group. It stays in the partition while another group or the history needs it. */
export function purgeOneDelayed(partition: Partition, group: LaneGroup, ref: MessageRef): void {
  if (!keepsPurgedDelayed(partition)) {
    partition.discardDelayed(ref);
    return;
  }
  group.ledger.entered.add(ref);
  group.ledger.settle(ref, 'discarded');
  group.control?.delayEnded(ref.id);
  partition.useControl().purged_delays.add(group, ref);
  group.workflows?.review(ref.id);
  group.onSettled?.(ref.id);
}

/** Whether purged delayed messages must stay, because another group needs them or the history keeps their status. */
function keepsPurgedDelayed({ groups, settings, level }: Partition): boolean {
  return groups.size > 1 || (settings.history_ms > 0 && hasFeature(level, 'purge_of_delayed'));
}

/** Discards the delayed messages that a group has not purged before, and returns their number. */
function purgeAllDelayed(partition: Partition, group: LeaseGroup): number {
  const { table } = partition.delayed;
  const { group_id } = group.entry;
  const purged_before = partition.control?.purged_delays.of(group_id);
  const sum = new MessageSum()
    .merge(table.sum)
    .merge((purged_before && table.sumOf(purged_before)) ?? new MessageSum(), -1);
  countAsDiscarded(group, sum);
  if (keepsPurgedDelayed(partition)) partition.useControl().purged_delays.addAll(partition.laneGroup(group_id));
  else {
    partition.control?.startSweep();
    partition.control?.purged_delays.clear();
    partition.delayed.clear();
  }
  return sum.count;
}

/** Discards the delayed messages that pass a group's filter, and returns their number. */
function purgeFilteredDelayed(partition: Partition, group: LaneGroup, filter: KindFilter): number {
  const positions = filter.findDelayed();
  const sum = new MessageSum();
  // The messages enter and leave the ledger at once, so their size and digest would cancel out.
  sum.count = positions.count;
  countAsDiscarded(group, sum);
  filter.clearDelayed();
  if (sum.count > 0) partition.useControl().purged_delays.addAll(group, positions);
  return sum.count;
}

function countAsDiscarded(group: LeaseGroup, delayed: MessageSum): void {
  group.ledger.entered.merge(delayed);
  group.ledger.settleAll(delayed, 'discarded');
  group.control?.delayEnded();
}

/**
 * Purges one lease group of a partition, together with the delayed messages that the group would get.
 *
 * A group discards its own backlog and unsettled messages. The delayed messages belong to the partition, and another
 * group or the history may still need them. A purge therefore normally marks them for its group
 * (purged_delays.ts), and the group does not get them when they fall due. The group's ledger counts them as
 * entered and discarded at once. purge_matching.ts purges a single tenant or key.
 */

import { PositionSet } from './collections/position_set.js';
import type { KindFilter } from './lanes/kind_filter.js';
import { LaneGroup } from './lanes/lane_group.js';
import type { LeaseGroup } from './lease_group.js';
import type { Partition } from './partition.js';
import { hasFeature } from './stored_levels.js';
import { LastPurge } from './tables/last_purge.js';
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

/** Runs a command of a purge, which becomes the group's last one if it discards a message. The id 0 notes nothing. */
export function notingPurge<Result extends { readonly count: number }>(
  partition: Partition,
  group_id: number,
  purge_id: number,
  purge: () => Result,
): Result {
  if (purge_id === 0) return purge();
  const group = partition.laneGroup(group_id);
  if (group.last_purge?.id === purge_id) return purge();
  const earlier = group.replay.purgedFrom(0).addAll(partition.sparse?.purged_delays.of(group_id) ?? new PositionSet());
  // A replay may be about to bring these back, and the purge then discards them again.
  earlier.deleteAll(group.filter?.unexamined ?? new PositionSet());
  // The same holds for the lifted blocks of a group that is behind.
  if (group.redrives.lifted !== null && !group.is_behind) earlier.addAll(group.redrives.lifted.positions);
  const result = purge();
  if (result.count > 0) group.last_purge = new LastPurge(purge_id, partition.wall_ms, earlier);
  return result;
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
  group.aborts?.delayEnded(ref.id);
  partition.useSparse().purged_delays.add(group, ref);
  partition.useSparse().review(ref.id);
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
  const purged_before = partition.sparse?.purged_delays.of(group_id);
  const sum = new MessageSum()
    .merge(table.sum)
    .merge((purged_before && table.sumOf(purged_before)) ?? new MessageSum(), -1);
  countAsDiscarded(group, sum);
  if (keepsPurgedDelayed(partition)) partition.useSparse().purged_delays.addAll(partition.laneGroup(group_id));
  else {
    partition.sparse?.startSweep();
    partition.sparse?.purged_delays.clear();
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
  if (sum.count > 0) partition.useSparse().purged_delays.addAll(group, positions);
  return sum.count;
}

function countAsDiscarded(group: LeaseGroup, delayed: MessageSum): void {
  group.ledger.entered.merge(delayed);
  group.ledger.settleAll(delayed, 'discarded');
  group.aborts?.delayEnded();
}

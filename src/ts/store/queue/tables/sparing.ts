/** Tells cancels, purges and the expiry which messages they must spare, because an abort would undo their steps. */
import { PositionSet } from '../collections/position_set.js';
import type { LaneGroup } from '../lanes/lane_group.js';
import type { LeaseGroup } from '../lease_group.js';
import type { Partition } from '../partition.js';
import { isUnfinished } from '../unfinished.js';
import { hasOpenUndos } from './undo_marks.js';

/** The first group in which a message is unfinished or dead, and has open undos. */
export function groupWithOpenUndos(partition: Partition, id: number): LeaseGroup | undefined {
  return partition.shared?.groups.find(
    (group) => hasOpenUndos(group, id) && (isUnfinished(partition, group, id) || group.dead.firstWithId(id)),
  );
}

/** The positions of a group's waiting and taken messages that have no open undos. It is undefined if that is all of them. */
export function removablePositions({ undo_marks, waiting, taken }: LaneGroup): PositionSet | undefined {
  if (undo_marks === null || undo_marks.open.positions.count === 0) return undefined;
  const positions = new PositionSet().addAll(waiting).addAll(taken);
  const { count } = positions;
  return positions.deleteAll(undo_marks.open.positions).count < count ? positions : undefined;
}

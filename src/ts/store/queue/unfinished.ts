import type { LeaseGroup } from './lease_group.js';
import type { Partition } from './partition.js';
import { hasOpenUndos } from './tables/undo_marks.js';

/** Whether a group has yet to finish a message. */
export function isUnfinished(partition: Partition, group: LeaseGroup, id: number): boolean {
  if (group.unsettled.get(id) !== undefined) return true;
  const copies = partition.copiesOf(id);
  if (copies.length > 0) return group.backlogWith(id, copies).length > 0;
  const delayed = partition.delayed.table.firstWithId(id);
  return delayed !== undefined && !group.isAborted(id) && !group.hasPurgedDelayed(delayed.position);
}

/** The first group in which a message is unfinished or dead, and has open undos. */
export function groupWithOpenUndos(partition: Partition, id: number): LeaseGroup | undefined {
  return partition.shared?.groups.find(
    (group) => hasOpenUndos(group, id) && (isUnfinished(partition, group, id) || group.dead.firstWithId(id)),
  );
}

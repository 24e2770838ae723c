import type { LeaseGroup } from './lease_group.js';
import type { Partition } from './partition.js';

/** Whether a group has yet to finish a message. */
export function isUnfinished(partition: Partition, group: LeaseGroup, id: number): boolean {
  if (group.unsettled.get(id) !== undefined) return true;
  const copies = partition.copiesOf(id);
  if (copies.length > 0) return group.backlogWith(id, copies).length > 0;
  const delayed = partition.delayed.table.firstWithId(id);
  return delayed !== undefined && group.control?.isAborted(id) !== true && !group.hasPurgedDelayed(delayed.position);
}

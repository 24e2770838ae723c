/**
 * Finds out whether a schedule's last message is settled. The partition that stores the message remembers its id,
 * because the schedule's own partition never learns the id of a forwarded message.
 */
import type { Partition } from '../leases/partition.js';
import { Schedules } from './state.js';

/** Old entries to check and drop for each new message, so that the entries of deleted schedules do not pile up. */
const EXAMINED_PER_MESSAGE = 2;

/** Remembers the id of a schedule's newest message. It is deterministic. */
export function noteLastMessage(partition: Partition, name: string, id: number): void {
  partition.schedules ??= new Schedules();
  const { last_messages } = partition.schedules;
  last_messages.delete(name);
  for (let left = Math.min(EXAMINED_PER_MESSAGE, last_messages.size); left > 0; left -= 1) {
    const [[oldest, oldest_id] = ['', 0]] = last_messages;
    last_messages.delete(oldest);
    if (isUnsettled(partition, oldest_id)) last_messages.set(oldest, oldest_id);
  }
  last_messages.set(name, id);
}

/** Whether a group has not settled the last message that a schedule has in this partition. */
export function hasUnsettledMessage(partition: Partition, name: string): boolean {
  const id = partition.schedules?.last_messages.get(name);
  return id !== undefined && isUnsettled(partition, id);
}

/** A dead letter counts as settled. A queue without groups keeps its messages for the first group. */
function isUnsettled({ delayed, messages, groups, history_end }: Partition, id: number): boolean {
  if (delayed.table.withId(id).length > 0) return true;
  const shared = messages.withId(id);
  if (groups.size === 0) return shared.some(({ position }) => position >= history_end);
  return [...groups.values()].some(
    (group) => group.unsettled.get(id) !== undefined || group.backlogWith(id, shared).length > 0,
  );
}

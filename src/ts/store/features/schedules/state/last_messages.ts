/**
 * Finds out what has become of a schedule's last message. The partition that stores the message remembers its id,
 * because the schedule's own partition never learns the id of a forwarded message.
 */

import type { Times } from '../../../queue/command.js';
import type { Partition } from '../../../queue/partition.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import { statusesOf } from '../../results/state/status.js';
import { schedulesOf, useSchedules } from './state.js';

/** Old entries to check and drop for each new message, so that the entries of deleted schedules do not pile up. */
const EXAMINED_PER_MESSAGE = 2;

const RANKED_OUTCOMES = ['dead_lettered', 'aborted', 'expired', 'purged', 'acknowledged', 'skipped'] as const;

/** Remembers the id of a schedule's newest message. It is deterministic. */
export function noteLastMessage(partition: Partition, name: string, id: number): void {
  const { last_messages } = useSchedules(partition);
  last_messages.delete(name);
  for (let left = Math.min(EXAMINED_PER_MESSAGE, last_messages.size); left > 0; left -= 1) {
    const [[oldest, oldest_id] = ['', 0]] = last_messages;
    last_messages.delete(oldest);
    if (isWanted(partition, oldest, oldest_id)) last_messages.set(oldest, oldest_id);
  }
  last_messages.set(name, id);
}

/** Whether a group has not settled the last message that a schedule has in this partition. */
export function hasUnsettledMessage(partition: Partition, name: string): boolean {
  const id = schedulesOf(partition)?.last_messages.get(name);
  return id !== undefined && partition.isUnsettled(id);
}

/** From feature level 4, a schedule shows the outcome of its last message for as long as the partition has that. */
function isWanted(partition: Partition, name: string, id: number): boolean {
  const { level, settings, messages } = partition;
  const schedules = schedulesOf(partition);
  // The message may come back from the dead letters after it has left the history.
  if (hasFeature(level, 'complete_returns') && schedules?.get(name) !== undefined) return true;
  // Another partition may have the schedule.
  const may_exist = schedules?.get(name) !== undefined || settings.partitions > 1;
  return (
    (hasFeature(level, 'last_scheduled_message') && may_exist && messages.firstWithId(id) !== undefined) ||
    partition.isUnsettled(id)
  );
}

/** The outcome of a schedule's last message in this partition, or '' unless every group has one. A failure wins. */
export function lastOutcome(partition: Partition, name: string, now: Times): string {
  const id = schedulesOf(partition)?.last_messages.get(name);
  const outcomes = id === undefined ? [] : statusesOf(partition, id, now).map(({ status }) => status.outcome);
  if (outcomes.includes(undefined)) return '';
  return RANKED_OUTCOMES.find((outcome) => outcomes.includes(outcome)) ?? '';
}

/** The work that the passing of time causes in a partition, and the master's tests for whether any is due. */
import type { CommandContext, Times } from './command.js';
import { RECORD_OVERHEAD_BYTES, STEP_MESSAGES_MAX } from './limits.js';
import type { MessageSum } from './message_ref.js';
import type { Partition } from './partition.js';
import { endDueTimers } from './settle.js';

/** Maximum number of messages that one tick trims for their size, which is much cheaper than the other steps. */
const TRIM_MESSAGES_MAX = 10 * STEP_MESSAGES_MAX;

/** The messages that expired in a tick, by the name of their group. The name is empty if the queue has no group. */
export type Expired = ReadonlyMap<string, number>;

/** Applies a tick. Each step is bounded, so work may remain due afterwards. -1 means no limit on history. */
export function tick(partition: Partition, history_bytes_max: number, now: CommandContext): Expired {
  const { settings, groups } = partition;
  const expired = new Map<string, number>();
  const expired_through_ms = expiredThrough(partition, now);
  partition.releaseDue(now.wall_ms);
  partition.dedup.expire(now.wall_ms - settings.dedup_window_ms, STEP_MESSAGES_MAX);
  for (const group of groups.values()) {
    endDueTimers(group, now);
    const count = settings.retention_ms === 0 ? 0 : group.expire(expired_through_ms);
    if (count > 0) expired.set(group.entry.name, count);
  }
  trimHistory(partition, history_bytes_max, now.wall_ms);
  if (groups.size === 0) {
    const count = expireWithoutGroups(partition, expired_through_ms);
    if (count > 0) expired.set('', count);
  }
  return expired;
}

/** The time until a lease, a backoff or a delay ends in a partition, or Infinity if none is running. */
export function timeToNextTimer(partition: Partition, { clock_ms, wall_ms }: Times): number {
  let wait_ms = partition.delayed.next_due_ms - wall_ms;
  for (const group of partition.groups.values()) wait_ms = Math.min(wait_ms, group.next_due_ms - clock_ms);
  return wait_ms;
}

/** Whether a partition has messages, history or `dedup_id`s that have outlived their settings. */
export function hasExpiredData(partition: Partition, now: Times): boolean {
  const { settings, messages, groups, dedup } = partition;
  if (dedup.oldest_ms <= now.wall_ms - settings.dedup_window_ms) return true;
  const { first } = messages;
  if (first !== undefined) {
    if (groups.size === 0 && first.time_ms <= expiredThrough(partition, now)) return true;
    if (first.position < partition.history_end && first.time_ms <= now.wall_ms - settings.history_ms) return true;
  }
  if (settings.retention_ms === 0) return false;
  return [...groups.values()].some(({ oldest_ms }) => oldest_ms <= expiredThrough(partition, now));
}

/** The estimated log space that some messages take. */
export function logBytes({ count, bytes }: MessageSum): number {
  return bytes + count * RECORD_OVERHEAD_BYTES;
}

/** The estimated log space of a partition's history. */
export function historyBytes(partition: Partition): number {
  return logBytes(partition.messages.sumBefore(partition.history_end));
}

function expiredThrough({ settings }: Partition, { wall_ms }: Times): number {
  return settings.retention_ms === 0 ? Number.NEGATIVE_INFINITY : wall_ms - settings.retention_ms;
}

/** Removes the messages that became ready at or before `through_ms`, and returns how many of them were unconsumed. */
function expireWithoutGroups(partition: Partition, through_ms: number): number {
  const { messages, history_end } = partition;
  const before = messages.sumFrom(history_end).count;
  messages.removeBefore(messages.firstSince(through_ms + 1)?.position ?? Number.POSITIVE_INFINITY);
  const count = before - messages.sumFrom(history_end).count;
  partition.expired += count;
  return count;
}

function trimHistory(partition: Partition, bytes_max: number, wall_ms: number): void {
  const { messages, settings, history_end } = partition;
  const first_recent = messages.firstSince(wall_ms - settings.history_ms + 1);
  messages.removeBefore(Math.min(history_end, first_recent?.position ?? history_end));
  if (bytes_max < 0) return;
  let excess_bytes = historyBytes(partition) - bytes_max;
  let end = 0;
  let left = TRIM_MESSAGES_MAX;
  for (const { position, length } of messages.from(0)) {
    if (excess_bytes <= 0 || left === 0) break;
    excess_bytes -= length + RECORD_OVERHEAD_BYTES;
    end = position + 1;
    left -= 1;
  }
  messages.removeBefore(end);
}

import { returningOf } from '../features/returns/state/returning.js';
import type { Partition } from '../queue/partition.js';

/** The oldest time of a partition without messages. */
export const EMPTY = Number.MAX_SAFE_INTEGER;

/** When the oldest message of a partition arrived, with and without its history. */
export type OldestTimes = Readonly<Record<'count' | 'oldest_unfinished_ms', number>>;

/** The reply to GetOldestTime. The times are 0 if they are unknown, because some message has a newer time. */
export function oldestTimes(partition: Partition): OldestTimes {
  const { messages, shared, groups } = partition;
  const returning = returningOf(partition).refs;
  const has_dead = [...groups.values()].some(({ dead }) => dead.count > 0);
  if (has_dead || returning.count > 0) return { count: 0, oldest_unfinished_ms: 0 };
  const count = shared?.redriven.count ? 0 : (messages.first?.time_ms ?? EMPTY);
  if (groups.size === 0) return { count, oldest_unfinished_ms: count };
  const oldest_ms = Math.min(EMPTY, ...Array.from(groups.values(), (group) => group.oldest_ms));
  return { count, oldest_unfinished_ms: count === 0 && oldest_ms !== EMPTY ? 0 : oldest_ms };
}

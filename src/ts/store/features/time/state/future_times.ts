/** Lowers the times of past events that lie in the future since the wall time was set back. */
import { END_PRECISION_MS } from '../../../queue/limits.js';
import type { Partition } from '../../../queue/partition.js';
import type { StepBudget } from '../../../queue/step_budget.js';
import { dedupIdsOf } from '../../dedup/state/dedup_ids.js';

/** The cost in steps of lowering one time. */
const LOWERING_COST = 0.02;

/** A list whose times never decrease. */
export interface TimeOrdered {
  /** The time of the last entry, or 0 if there is none. */
  readonly newest_ms: number;
  /** Lowers the times that are later than `to_ms` to it, oldest first, for as long as `mayContinue` returns true. */
  lowerTimes(to_ms: number, mayContinue: () => boolean): void;
}

/** Whether a partition has a time that is later than `wall_ms`, the time of its Paxos group's last command. */
export function hasFutureTimes(partition: Partition, wall_ms: number): boolean {
  return futureLists(partition, wall_ms).length > 0;
}

/** Lowers some of those times to `wall_ms`. */
export function lowerFutureTimes(partition: Partition, wall_ms: number, steps: StepBudget): void {
  for (const list of futureLists(partition, wall_ms)) list.lowerTimes(wall_ms, () => steps.take(LOWERING_COST));
}

function futureLists(partition: Partition, wall_ms: number): TimeOrdered[] {
  const { messages, dedup, shared } = partition;
  const lists: TimeOrdered[] = [messages, dedup].filter(({ newest_ms }) => newest_ms > wall_ms);
  const once_ids = dedupIdsOf(partition)?.once.rows.refs;
  if (once_ids !== undefined && once_ids.newest_ms > wall_ms) lists.push(once_ids);
  // The time of an end is rounded up, so a busy group always has one that is slightly ahead.
  for (const { ends } of shared?.groups ?? [])
    if (ends && ends.newest_ms > wall_ms + END_PRECISION_MS) lists.push(ends);
  return lists;
}

/** Lowers the times of past events that lie in the future since the wall time was set back. */
import type { Partition } from '../leases/partition.js';
import type { StepBudget } from '../leases/step_budget.js';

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
  return listsOf(partition).some(({ newest_ms }) => newest_ms > wall_ms);
}

/** Lowers some of those times to `wall_ms`. */
export function lowerFutureTimes(partition: Partition, wall_ms: number, steps: StepBudget): void {
  for (const list of listsOf(partition)) {
    if (list.newest_ms > wall_ms) list.lowerTimes(wall_ms, () => steps.take(LOWERING_COST));
  }
}

function listsOf({ messages, dedup, shared }: Partition): TimeOrdered[] {
  return [messages, dedup, ...(shared?.groups.flatMap(({ ends }) => ends ?? []) ?? [])];
}

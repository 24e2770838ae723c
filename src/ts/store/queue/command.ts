/** What a command knows besides its own fields. All replicas give it the same times and the same budget. */
import type { InstanceBudget, StepBudget } from './step_budget.js';
import type { RecordLocation } from './tables/message_ref.js';

/** While a Paxos group has this hold, it delivers nothing, runs no schedule, ends no wait and expires no message. */
export interface RestoreHold {
  /** The wall time that the Paxos group had reached in the old cluster. */
  readonly since_ms: number;
}

/** A moment on both clocks of a Paxos group. */
export interface Times {
  /** Its monotonic clock, which times leases and backoffs. */
  readonly clock_ms: number;
  /** Its wall clock, which times delays, deduplication and retention. */
  readonly wall_ms: number;
  /** Set while the Paxos group has a restore hold, so that the wall time ends no wait and expires no message. */
  readonly restore_hold?: RestoreHold | null;
}

/** The surroundings of a command that is being applied. Only a reset makes its times lower than earlier ones. */
export interface CommandContext extends Times {
  /** The feature level at which the command was proposed. */
  readonly level: number;
  /** Returns the place in the log of bytes that are a field of the command. */
  locate(field: Uint8Array): RecordLocation;
  /** What is left of the work that the command's Paxos instance may do. Null at level 2. */
  readonly budget: InstanceBudget | null;
  /** Returns the steps that the next part of the command may take. */
  steps(): StepBudget;
}

/** Whether the command's partition has the form of feature level 3. A late command of level 2 may find it so. */
export function hasLanes({ budget }: CommandContext): boolean {
  return budget !== null;
}

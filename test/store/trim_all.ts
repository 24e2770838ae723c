import { NO_HISTORY, retain } from '../../src/ts/store/retention/retention.js';
import type { StoreStateMachine } from '../../src/ts/store/state/state_machine.js';

/** Lets go of everything that all of `groupsOf` acknowledged, at once. */
export function trimAll(machine: StoreStateMachine, groupsOf: (queue_id: number) => readonly number[]): void {
  const appliedThrough = (): number => Number.POSITIVE_INFINITY;
  retain({ machine, groupsOf, limits: NO_HISTORY, appliedThrough, now_ms: 0, low_on_space: false });
}

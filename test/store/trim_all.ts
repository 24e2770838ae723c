import type { StoreStateMachine } from '../../src/ts/store/host/state/state_machine.js';
import { NO_HISTORY, retain } from '../../src/ts/store/numbered/retention/retention.js';

/** Deletes every item that all consumer groups in `groupsOf` have acknowledged, and keeps no history. */
export function trimAll(machine: StoreStateMachine, groupsOf: (queue_id: number) => readonly number[]): void {
  const appliedThrough = (): number => Number.POSITIVE_INFINITY;
  retain({ machine, groupsOf, limits: NO_HISTORY, appliedThrough, now_ms: 0, low_on_space: false });
}

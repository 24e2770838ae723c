/** Records a restore in the Paxos groups of its store, and holds them if it must. */
import type { GroupState } from '../state/group_state.js';

/** Marks the Paxos groups of one store. Group 0 must come first. */
export class RestoreMarker {
  /** Whether the store is held. It is known after group 0. */
  is_held: boolean;
  readonly #restore_id: string;

  /** Without `is_held`, the store is held only if it was in the old data. */
  constructor(restore_id: string, is_held: boolean) {
    this.#restore_id = restore_id;
    this.is_held = is_held;
  }

  mark({ id, features: { last_restore, partitions } }: GroupState): void {
    // The groups of a backup that was taken during a resume may differ. Group 0 is resumed last, so it decides.
    if (id === 0 && last_restore.hold !== null) this.is_held = true;
    last_restore.id = this.#restore_id;
    last_restore.hold = this.is_held ? (last_restore.hold ?? { since_ms: partitions.wall_ms }) : null;
  }
}

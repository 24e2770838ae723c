/** Records a restore in the Paxos groups of its store, and starts their restore hold if it must. */
import type { GroupState } from '../state/group_state.js';

/** Marks the Paxos groups of one store. Group 0 must come first. */
export class RestoreMarker {
  /** Whether the store has a restore hold. It is known after group 0. */
  has_restore_hold: boolean;
  readonly #restore_id: string;

  /** Without `has_restore_hold`, the store gets a restore hold only if it had one in the old data. */
  constructor(restore_id: string, has_restore_hold: boolean) {
    this.#restore_id = restore_id;
    this.has_restore_hold = has_restore_hold;
  }

  mark({ id, features: { last_restore, partitions } }: GroupState): void {
    // The groups of a backup that was taken during a resume may differ. Group 0 is resumed last, so it decides.
    if (id === 0 && last_restore.hold !== null) this.has_restore_hold = true;
    last_restore.id = this.#restore_id;
    last_restore.hold = this.has_restore_hold ? (last_restore.hold ?? { since_ms: partitions.wall_ms }) : null;
  }
}

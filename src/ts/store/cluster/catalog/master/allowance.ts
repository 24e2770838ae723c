import { encode, type QueueEntry } from '../../../../protocol/messages.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import { EntryState } from '../../../../protocol/queues/methods.js';

/** The part of a full disk's reserve that one kind of change may use, unless they help to free space. */
const ALLOWANCE_BYTES = 1024 * 1024;
/** The estimated size of a write in the log, besides the queue's entry. */
const WRITE_BYTES = 512;

/**
 * Lets an operator make a few changes while the disks are full, and stops a program that keeps making them. Only the
 * master's memory has the count, so a new master starts again.
 */
export class FullDiskAllowance {
  readonly #hasSpace: () => boolean;
  #used_bytes = 0;

  constructor(hasSpace: () => boolean) {
    this.#hasSpace = hasSpace;
  }

  /** Starts counting again if the disks have space. */
  refresh(): void {
    if (this.#used_bytes > 0 && this.#hasSpace()) this.#used_bytes = 0;
  }

  /** Counts a write. Returns false, and counts nothing, if the disks are full and the allowance is used up. */
  take(bytes = WRITE_BYTES): boolean {
    this.refresh();
    if (this.#hasSpace()) return true;
    if (this.#used_bytes + bytes > ALLOWANCE_BYTES) return false;
    this.#used_bytes += Math.max(bytes, WRITE_BYTES);
    return true;
  }

  /** Like `take`, but throws QueueError. */
  require(bytes?: number): void {
    if (!this.take(bytes)) throw fullDiskError();
  }

  /** Counts the change of a queue, unless it deletes or resumes something. Throws QueueError. */
  requireFor(before: QueueEntry | undefined, after: QueueEntry): void {
    this.refresh();
    if (this.#hasSpace() || (before !== undefined && helpsToDrain(before, after))) return;
    // The catalog stores the entry twice, and each partition stores it without the list of partitions.
    const sizeOf = (entry: QueueEntry): number => WRITE_BYTES + encode('QueueEntry', entry).length;
    this.require(2 * sizeOf(after) + after.partitions.length * sizeOf({ ...after, partitions: [] }));
  }
}

/** The refusal of a write for which the reserve of a full disk has no space. */
export function fullDiskError(outcome_unknown = false): QueueError {
  const problem = 'the disks of the store are full, and the remaining space is kept for draining and deleting';
  return new QueueError('store_full', `${problem}: free some space, or purge a queue`, outcome_unknown);
}

/** Whether a change deletes or resumes something. It cannot be repeated without a change that the allowance counts. */
export function helpsToDrain(before: QueueEntry, after: QueueEntry): boolean {
  if (after.state === EntryState.DELETING || (before.is_sealed && !after.is_sealed)) return true;
  // A partition may have missed several changes, so the numbers of groups would not tell.
  const groups = new Map(after.groups.map((group) => [group.group_id, group]));
  return before.groups.some(
    ({ group_id, paused }) => !groups.has(group_id) || (paused && !groups.get(group_id)?.paused),
  );
}

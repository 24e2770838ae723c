import { encode, type QueueEntry } from '../../../../protocol/messages.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import { EntryState } from '../../../../protocol/queues/methods.js';

/** The part of a full disk's reserve that changes of the catalog may use, unless they help to free space. */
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
    if (this.#hasSpace()) this.#used_bytes = 0;
  }

  /** Counts a write. Returns false, and counts nothing, if the disks are full and the allowance is used up. */
  take(bytes = WRITE_BYTES): boolean {
    this.refresh();
    if (this.#hasSpace()) return true;
    if (this.#used_bytes + bytes > ALLOWANCE_BYTES) return false;
    this.#used_bytes += bytes;
    return true;
  }

  /** Like `take`, but throws QueueError. */
  require(bytes?: number): void {
    if (this.take(bytes)) return;
    const problem = 'the disks of the store are full, and the remaining space is kept for draining and deleting';
    throw new QueueError('store_full', `${problem}: free some space, or purge a queue`);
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

/** None of these changes can be repeated without a change that the allowance counts. */
function helpsToDrain(before: QueueEntry, after: QueueEntry): boolean {
  const pausedCount = ({ groups }: QueueEntry): number => groups.filter(({ paused }) => paused).length;
  if (after.state === EntryState.DELETING || after.groups.length < before.groups.length) return true;
  return pausedCount(after) < pausedCount(before);
}

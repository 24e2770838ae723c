import { CURSOR_NONE } from '../../shared/cursor.js';
import type { QueueState } from '../queue/queue_state.js';

/**
 * Returns the cursor after which reading can resume: `cursor` itself, or the newest deleted item if retention has
 * deleted items after `cursor`. Callers compare the two to report the gap. A consumer group without a cursor has missed
 * nothing, and starts at the oldest retained item.
 */
export function firstReadable({ index, cursors }: QueueState, cursor: number): number {
  if (cursor === CURSOR_NONE) return cursor;
  const { firstCursor, lastCursor } = index;
  if (firstCursor === null) return Math.max(cursor, lastCursor);
  if (cursor >= firstCursor - 1) return cursor;
  // The queues of a Paxos group share one cursor sequence, so a gap before `firstCursor` does not prove that items of
  // this queue were deleted. `trimmedThrough` is the queue's last deleted item, but it is 0 after a restart. The
  // highest acknowledged cursor below `firstCursor` is then the best estimate.
  let deleted_through = index.trimmedThrough;
  for (const [, { prev }] of cursors.entries()) {
    if (prev < firstCursor) deleted_through = Math.max(deleted_through, prev);
  }
  return Math.max(cursor, deleted_through);
}

import { CURSOR_NONE } from '../queue/cursors.js';
import type { QueueState } from '../state/state_machine.js';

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
  // A gap may consist of other queues' cursors. A restart forgets `trimmedThrough`, and then only the acknowledged
  // cursors show which deleted item was this queue's last.
  let deleted_through = index.trimmedThrough;
  for (const [, { prev }] of cursors.entries()) {
    if (prev < firstCursor) deleted_through = Math.max(deleted_through, prev);
  }
  return Math.max(cursor, deleted_through);
}

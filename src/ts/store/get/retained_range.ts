/**
 * Where a Get goes on whose cursor lies below what the store still has: another group of the configuration let go of the
 * items in between, or they were dropped by a limit. Nothing can be handed out there, and nobody should take that for silence.
 */
import { CURSOR_NONE } from '../queue/cursors.js';
import type { QueueState } from '../state/state_machine.js';

/**
 * The cursor behind which reading can go on: `cursor` itself, or that of the newest item that is gone. A group without a
 * cursor has missed nothing: it begins with what is there.
 */
export function firstReadable({ index, cursors }: QueueState, cursor: number): number {
  if (cursor === CURSOR_NONE) return cursor;
  const { firstCursor, lastCursor } = index;
  if (firstCursor === null) return Math.max(cursor, lastCursor);
  if (cursor >= firstCursor - 1) return cursor;
  // Cursors of other queues lie in between. After a restart only the acknowledgements say which was the last of this one.
  let gone_through = index.trimmedThrough;
  for (const [, { prev }] of cursors.entries()) {
    if (prev < firstCursor) gone_through = Math.max(gone_through, prev);
  }
  return Math.max(cursor, gone_through);
}

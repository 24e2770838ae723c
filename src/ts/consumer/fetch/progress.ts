/**
 * A loop that stops tells the store which items it has finished behind an unfinished one. The next loop fetches them
 * again, but finishes them without a handler. It can then acknowledge them with their outcomes, or pass them on in turn.
 */
import { PROGRESS_EXCEPTIONS_MAX } from '../../protocol/limits.js';
import type { Progress, QItem } from '../../protocol/messages.js';
import type { Outcome } from './handling_counts.js';
import type { Window } from './window.js';

/** Indexed by `ItemOutcome.outcome`. */
const OUTCOMES: readonly (Outcome | undefined)[] = [undefined, 'retried', 'dead_lettered', 'dropped'];

/** Describes a window's items through a cursor. Returns undefined if none is finished, or if the list is too long. */
export function progressOf(window: Window, through_cursor_id: bigint): Progress | undefined {
  const items = window.outcomesThrough(through_cursor_id);
  if (items.every(({ outcome }) => outcome === undefined)) return undefined;
  const exceptions = items
    .filter(({ outcome }) => outcome !== 'handled')
    .map(({ cursor, outcome }) => ({ cursor_id: cursor, outcome: OUTCOMES.indexOf(outcome) }));
  return exceptions.length > PROGRESS_EXCEPTIONS_MAX ? undefined : { through_cursor_id, exceptions };
}

/** Finishes those of a window's new items that an earlier loop has finished. Returns the others. */
export function applyProgress(window: Window, items: readonly QItem[], progress: Progress): QItem[] {
  const exceptions = new Map(progress.exceptions.map(({ cursor_id, outcome }) => [cursor_id, OUTCOMES[outcome]]));
  return items.filter(({ cursor_id }) => {
    if (cursor_id > progress.through_cursor_id) return true;
    const outcome = exceptions.has(cursor_id) ? exceptions.get(cursor_id) : 'handled';
    if (outcome !== undefined) window.finish(cursor_id, outcome);
    return outcome === undefined;
  });
}

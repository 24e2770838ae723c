/**
 * A loop that stops tells the store which items it has finished behind an unfinished one. The next loop fetches them
 * again, but finishes them without a handler. It can then acknowledge them with their outcomes, or pass them on in turn.
 * Only listed items are skipped, so an incomplete list repeats items and never loses one.
 */
import { PROGRESS_ITEMS_MAX } from '../../protocol/limits.js';
import type { Progress, QItem } from '../../protocol/messages.js';
import type { Outcome } from './handling_counts.js';
import type { Window } from './window.js';

/** Indexed by `ItemOutcome.outcome`. Dropped items are not passed on, because the next loop may have other rules. */
const OUTCOMES: readonly (Outcome | undefined)[] = [undefined, 'handled', 'retried', 'dead_lettered'];

/** Lists a window's finished items through a cursor. Returns undefined if the window is empty. */
export function progressOf(window: Window, through_cursor_id: bigint): Progress | undefined {
  if (window.empty) return undefined;
  const finished = window
    .outcomesThrough(through_cursor_id)
    .map(({ cursor, outcome }) => ({ cursor_id: cursor, outcome: OUTCOMES.indexOf(outcome) }))
    .filter(({ outcome }) => outcome > 0);
  return { finished: finished.slice(0, PROGRESS_ITEMS_MAX) };
}

/**
 * Finishes those of a window's new items that an earlier loop has finished. Returns the others, and adds their keys to
 * `rerun_keys`, which is null if keys are ignored. The later items of those keys run too, to keep the order.
 */
export function applyProgress(
  window: Window,
  items: readonly QItem[],
  progress: Progress,
  rerun_keys: Set<bigint> | null,
): QItem[] {
  const outcomes = new Map(progress.finished.map(({ cursor_id, outcome }) => [cursor_id, OUTCOMES[outcome]]));
  return items.filter(({ cursor_id, meta }) => {
    const key = meta?.uin ?? 0n;
    const outcome = rerun_keys?.has(key) ? undefined : outcomes.get(cursor_id);
    if (outcome !== undefined) window.finish(cursor_id, outcome);
    else if (key !== 0n) rerun_keys?.add(key);
    return outcome === undefined;
  });
}

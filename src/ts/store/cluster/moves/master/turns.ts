/** Decides which of the waiting moves may begin. A store takes part in one copy at a time, which bounds its load. */
import type { Move } from '../../../../protocol/messages.js';

/**
 * A move may pass this many stuck moves that have its source and its target. More of them suggest that it would fail
 * too, and all of them copy at once when the cause is gone.
 */
const PASSED_MOVES_MAX = 2;

/** A move that has begun to copy. */
export interface BegunMove {
  readonly move: Move;
  /** A stuck move copies nothing, so it leaves its stores to other moves. */
  readonly is_stuck: boolean;
  /** The store that did not answer the last step, or 0. */
  readonly silent_store: number;
}

/** Returns those of the `waiting` moves whose turn it is. The oldest must come first. */
export function nextMoves(begun: readonly BegunMove[], waiting: readonly Move[]): Move[] {
  const [busy, silent] = [new Set<number>(), new Set<number>()];
  const stuck_counts = new Map<string, number>();
  for (const { move, is_stuck, silent_store } of begun) {
    if (!is_stuck) busy.add(move.from_store).add(move.to_store);
    else stuck_counts.set(routeOf(move), (stuck_counts.get(routeOf(move)) ?? 0) + 1);
    silent.add(silent_store);
  }
  return waiting.filter((move) => {
    const { from_store, to_store } = move;
    const would_fail = silent.has(from_store) || silent.has(to_store);
    if (would_fail || (stuck_counts.get(routeOf(move)) ?? 0) > PASSED_MOVES_MAX) return false;
    const is_free = !busy.has(from_store) && !busy.has(to_store);
    // A waiting move reserves its stores too, or later moves could keep one of them busy for ever.
    busy.add(from_store).add(to_store);
    return is_free;
  });
}

function routeOf({ from_store, to_store }: Move): string {
  return `${from_store} ${to_store}`;
}

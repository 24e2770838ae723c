/** Limits how long the handlers of a process run back to back, since no ack or extension can travel meanwhile. */
import { oncePerTurn } from '../waiting.js';

/** Handlers start for this long in one turn of the event loop. */
const SLICE_MS = 10;

let started_ms: number | undefined;
const endSlice = oncePerTurn(() => {
  started_ms = undefined;
});

/** Returns whether another handler may start in this turn of the event loop. `now_ms` is by `now()`. */
export function hasTimeInTurn(now_ms: number): boolean {
  started_ms ??= now_ms;
  endSlice();
  return now_ms - started_ms < SLICE_MS;
}

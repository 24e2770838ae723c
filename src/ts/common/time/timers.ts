/** Timers with optional limits. A plain Node.js timer fires after 1 ms if its wait exceeds `TIMER_MS_MAX`. */

/** The longest wait of a Node.js timer, in milliseconds: 24.8 days. */
export const TIMER_MS_MAX = 2 ** 31 - 1;

/** Converts a user's timeout to a limit: 0 and values above `TIMER_MS_MAX` become Infinity (no limit). */
export function limitMs(timeout_ms: number): number {
  return timeout_ms === 0 || timeout_ms > TIMER_MS_MAX ? Number.POSITIVE_INFINITY : timeout_ms;
}

/** Like `setTimeout`, but a wait above `TIMER_MS_MAX` never ends, and a negative one ends at once. */
export function startTimer(callback: () => void, wait_ms: number): NodeJS.Timeout | undefined {
  return wait_ms > TIMER_MS_MAX ? undefined : setTimeout(callback, Math.max(wait_ms, 0));
}

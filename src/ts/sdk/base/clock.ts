/** The SDK's clock and timers. They are Node's own, so they keep running when a test installs fake global ones. */
import { performance } from 'node:perf_hooks';
import * as timers from 'node:timers';
import { TIMER_MS_MAX } from '../../common/time/timers.js';

// Some fake timers also replace the functions of the module.
const { setTimeout, clearTimeout } = timers;

/** A timer that fires later than this shows that the process has stalled. */
export const STALL_MS_MIN = 100;
/** How much longer a time limit lasts if it passed while the process was stalled. */
const STALL_GRACE_MS = 2_000;

/** Milliseconds on a monotonic clock, like `performance.now()`. */
export function now(): number {
  return performance.now();
}

/**
 * The age that a repeated request states, if it began at `since_ms` by `now()`. It is at least 1, because 0 means a first
 * attempt. Call this when the request is written: a server counts back from its arrival, or from the time in its header.
 */
export function ageOf(since_ms: number | undefined): number | undefined {
  return since_ms === undefined ? undefined : Math.max(1, Math.ceil(now() - since_ms));
}

/** Milliseconds since 1970, by a clock that neither a fake `Date` nor a change of the system's time moves. */
export function epochMs(): number {
  return performance.timeOrigin + performance.now();
}

/** How long the event loop has waited for events so far. It is 0 in a runtime that does not measure this. */
export function idleMs(): number {
  return performance.nodeTiming?.idleTime ?? 0;
}

/** Like `setTimeout`, but a wait above `TIMER_MS_MAX` never ends, and a negative one ends at once. */
export function startTimer(callback: () => void, wait_ms: number): NodeJS.Timeout | undefined {
  return wait_ms > TIMER_MS_MAX ? undefined : setTimeout(callback, Math.max(wait_ms, 0));
}

/** Cancels a timer of `startTimer`. */
export function stopTimer(timer: NodeJS.Timeout | undefined): void {
  clearTimeout(timer);
}

/**
 * How much longer a time limit lasts whose timer is `late_ms` late. A process that was frozen or blocked runs its timers
 * before it reads its sockets, so a limit that has passed meanwhile is extended once.
 */
export function stallGraceMs(late_ms: number, limit_ms: number): number {
  return late_ms < STALL_MS_MIN ? 0 : Math.min(limit_ms, STALL_GRACE_MS);
}

/** Limits a wait for the network, with the grace of `stallGraceMs`. Returns a function that cancels the limit. */
export function startTimeLimit(onExpiry: () => void, limit_ms: number): () => void {
  const due_ms = now() + limit_ms;
  let timer = startTimer(() => {
    const grace_ms = stallGraceMs(now() - due_ms, limit_ms);
    if (grace_ms > 0) timer = startTimer(onExpiry, grace_ms);
    else onExpiry();
  }, limit_ms);
  return () => stopTimer(timer);
}

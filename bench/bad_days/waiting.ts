/** Bounded waits. */
import { setTimeout as delay } from 'node:timers/promises';

/** No step of an event should take this long. */
const STEP_S_MAX = 1_800;

type Condition = () => boolean | Promise<boolean>;

/** Resolves to whether the condition has held within the time. */
export async function holdsWithin(limit_s: number, holds: Condition, poll_ms = 100): Promise<boolean> {
  const until_ms = performance.now() + 1_000 * limit_s;
  while (!(await holds())) {
    if (performance.now() > until_ms) return false;
    await delay(poll_ms);
  }
  return true;
}

/** Waits for a condition without which the event cannot continue. */
export async function waitFor(what: string, holds: Condition, poll_ms?: number): Promise<void> {
  if (!(await holdsWithin(STEP_S_MAX, holds, poll_ms))) throw new Error(`waited ${STEP_S_MAX} s for ${what}`);
}

import { setTimeout as delay } from 'node:timers/promises';
import { assert } from '../../src/ts/errors.js';

/**
 * How long tests wait for what has to happen, in milliseconds. Only a failure takes that long: on a machine that has ten times as
 * much to do as it can, all else does happen within it.
 */
export const PATIENCE_MS = 120_000;

/** The same for producers: more than a failover takes there, and than a store needs to accept a connection. */
export const PATIENT_PRODUCER = { timeout_ms: 60_000, failover_wait_ms: 50_000, connect_timeout_ms: 10_000 };

/** Asks at once and then every `poll_ms` whether something holds; after `PATIENCE_MS` it throws, saying `what` was awaited. */
export async function until(what: string, holds: () => boolean | Promise<boolean>, poll_ms = 20): Promise<void> {
  const deadline_ms = performance.now() + PATIENCE_MS;
  while (!(await holds())) {
    if (performance.now() > deadline_ms) throw new Error(`gave up waiting until ${what}`);
    await delay(poll_ms);
  }
}

/** Between questions about a state that soon passes, or that drive the work themselves. */
export const SHORT_POLL_MS = 10;

/** As `until`, for something that is looked for: resolves to the first result that is not undefined. */
export async function untilFound<T>(what: string, find: () => T | undefined): Promise<T> {
  let found: T | undefined;
  const isFound = (): boolean => {
    found = find();
    return found !== undefined;
  };
  await until(what, isFound, SHORT_POLL_MS);
  assert(found !== undefined, what);
  return found;
}

import { setTimeout as delay } from 'node:timers/promises';
import { assert } from '../../src/ts/errors.js';

/**
 * Timeout for events that a test expects. Only a failing test waits this long; the value allows for a machine that is
 * overloaded tenfold.
 */
export const TEST_TIMEOUT_MS = 120_000;

/** Producer timeouts that outlast a failover or a slow connect on an overloaded machine. */
export const LONG_PRODUCER_TIMEOUTS = { timeout_ms: 60_000, failover_wait_ms: 50_000, connect_timeout_ms: 10_000 };

/** Polls `holds` at once and then every `poll_ms` until it is true. Throws after `TEST_TIMEOUT_MS`, quoting `what`. */
export async function until(what: string, holds: () => boolean | Promise<boolean>, poll_ms = 20): Promise<void> {
  const deadline_ms = performance.now() + TEST_TIMEOUT_MS;
  while (!(await holds())) {
    if (performance.now() > deadline_ms) throw new Error(`gave up waiting until ${what}`);
    await delay(poll_ms);
  }
}

/** Poll interval for conditions that hold only briefly, and for conditions whose check also advances the test. */
export const SHORT_POLL_MS = 10;

/** Like `until`, but resolves to the first result of `find` that is not undefined. */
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

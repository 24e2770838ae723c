import { setTimeout as delay } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import type { ExecutionContext } from 'ava';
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

/** Poll interval for conditions whose check makes a request or runs a program. */
const REQUEST_POLL_MS = 100;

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

/** Asserts that `read` returns `expected` within `TEST_TIMEOUT_MS`. A failure shows the last value that it returned. */
export async function assertEventually(t: ExecutionContext, read: () => unknown, expected: unknown): Promise<void> {
  const deadline_ms = performance.now() + TEST_TIMEOUT_MS;
  let actual = await read();
  while (!isDeepStrictEqual(actual, expected) && performance.now() < deadline_ms) {
    await delay(REQUEST_POLL_MS);
    actual = await read();
  }
  // Unlike the loop, ava also compares the order of a Set or a Map.
  if (isDeepStrictEqual(actual, expected)) t.pass();
  else t.deepEqual(actual, expected);
}

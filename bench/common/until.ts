import { setTimeout as delay } from 'node:timers/promises';
import { WITHIN_MS } from './queues.js';

const POLL_MS = 10;

/** Polls until `find` resolves to a non-null value. Resolves to the milliseconds since `began_ms`. */
export async function until(find: () => Promise<unknown>, began_ms = performance.now()): Promise<number> {
  for (;;) {
    if ((await find()) !== null) return performance.now() - began_ms;
    if (performance.now() - began_ms > WITHIN_MS)
      throw new Error(`the condition was not met within ${WITHIN_MS / 1_000} s`);
    await delay(POLL_MS);
  }
}

import type { LogFields, Logger } from './logger.js';

/** Minimum time between two warnings with the same key. */
const INTERVAL_MS = 1_000;

/**
 * Logs at most one warning per key per second, so that clients cannot flood the log. The next line for a key reports
 * how many were suppressed.
 */
export class ThrottledLogger {
  readonly #logger: Logger;
  readonly #keys = new Map<string, { next_ms: number; suppressed: number }>();

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  /** The set of keys must be bounded, because their entries are never removed. */
  warn(key: string, fields: LogFields, message: string): void {
    const now_ms = performance.now();
    const last = this.#keys.get(key) ?? { next_ms: 0, suppressed: 0 };
    if (now_ms < last.next_ms) {
      last.suppressed += 1;
      return;
    }
    this.#keys.set(key, { next_ms: now_ms + INTERVAL_MS, suppressed: 0 });
    this.#logger.warn(last.suppressed === 0 ? fields : { suppressed: last.suppressed, ...fields }, message);
  }
}

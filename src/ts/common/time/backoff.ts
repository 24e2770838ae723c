import { TIMER_MS_MAX } from './timers.js';

/** Bounds of an exponential back-off, in milliseconds. */
export interface BackoffLimits {
  readonly first_ms: number;
  readonly longest_ms: number;
}

/**
 * Exponential back-off from `first_ms` to `longest_ms`. Each wait gets up to 50% of random jitter added, so that
 * clients that failed together do not retry together.
 */
export class Backoff {
  readonly #limits: BackoffLimits;
  readonly #random: () => number;
  #next_ms: number;

  constructor(limits: BackoffLimits, random: () => number = Math.random) {
    this.#limits = limits;
    this.#random = random;
    this.#next_ms = limits.first_ms;
  }

  /** Returns the next wait in milliseconds, and doubles the wait after that, up to `longest_ms`. */
  next(): number {
    const base_ms = this.#next_ms;
    this.#next_ms = Math.min(base_ms * 2, this.#limits.longest_ms);
    return base_ms + this.#random() * (base_ms / 2);
  }

  /** Returns to the shortest wait. Call it after a success. */
  reset(): void {
    this.#next_ms = this.#limits.first_ms;
  }
}

/**
 * Waits `wait_ms` milliseconds (24 days at most), or until one of the signals fires. It never rejects, so the caller
 * must check its signals afterwards. A wait of 0 resolves at once.
 */
export function pause(wait_ms: number, signal?: AbortSignal, other?: AbortSignal): Promise<void> {
  if (wait_ms <= 0 || signal?.aborted === true || other?.aborted === true) return Promise.resolve();
  return new Promise((resolve) => {
    const finish = (): void => {
      clearTimeout(timer);
      signal?.removeEventListener('abort', finish);
      other?.removeEventListener('abort', finish);
      resolve();
    };
    const timer = setTimeout(finish, Math.min(wait_ms, TIMER_MS_MAX));
    signal?.addEventListener('abort', finish, { once: true });
    other?.addEventListener('abort', finish, { once: true });
  });
}

/** The bucket holds at most the tokens that accrue in this time. */
const BURST_MS = 1_000;
const MINUTE_MS = 60_000;

/** The result of `TokenBucket.take`. */
export interface Tokens {
  readonly granted: number;
  /** The time until the next token is available; 0 if all requested tokens were granted. */
  readonly wait_ms: number;
}

/**
 * A token bucket that refills evenly at a rate per minute. Its capacity is one second's worth of tokens, and at least
 * one token. It starts empty, because a process that restarts often would otherwise get a full bucket each time and
 * exceed the rate.
 */
export class TokenBucket {
  #limit_per_min: number;
  #tokens = 0;
  #filled_at_ms: number;

  /** `now_ms` must come from the same monotonic clock as in `take`. */
  constructor(limit_per_min: number, now_ms: number) {
    this.#limit_per_min = limit_per_min;
    this.#filled_at_ms = now_ms;
  }

  /** The time of the last call of `take`, or of the bucket's creation. */
  get touched_at_ms(): number {
    return this.#filled_at_ms;
  }

  /** Takes up to `wanted` tokens. `limit_per_min` replaces the refill rate from this call onwards. */
  take(wanted: number, limit_per_min: number, now_ms: number): Tokens {
    const rate_per_ms = this.#limit_per_min / MINUTE_MS;
    this.#tokens += Math.max(0, now_ms - this.#filled_at_ms) * rate_per_ms;
    this.#tokens = Math.min(this.#tokens, Math.max(1, BURST_MS * rate_per_ms));
    this.#filled_at_ms = now_ms;
    this.#limit_per_min = limit_per_min;
    const granted = Math.min(Math.max(0, wanted), Math.floor(this.#tokens));
    this.#tokens -= granted;
    const wait_ms = granted >= wanted ? 0 : Math.ceil(((1 - this.#tokens) * MINUTE_MS) / limit_per_min);
    return { granted, wait_ms };
  }
}

/** Time for which unused tokens gather, in milliseconds. */
const GATHER_MS = 1_000;
const MINUTE_MS = 60_000;

/** What a caller gets. */
export interface Tokens {
  readonly granted: number;
  /** How long until the next token is there, in milliseconds; 0 if all that was wanted is granted. */
  readonly wait_ms: number;
}

/**
 * Hands out so many tokens a minute, evenly. Unused ones gather for a second at most, and never less than one. Begins
 * empty, so that what begins anew, however often, never hands out more than it should.
 */
export class TokenBucket {
  #limit_per_min: number;
  #tokens = 0;
  #filled_at_ms: number;

  /** `now_ms`: a monotonic clock, as for `take`. */
  constructor(limit_per_min: number, now_ms: number) {
    this.#limit_per_min = limit_per_min;
    this.#filled_at_ms = now_ms;
  }

  /** When tokens were last taken, or asked for. */
  get touched_at_ms(): number {
    return this.#filled_at_ms;
  }

  /** Takes up to `wanted` tokens; the limit is that of now. */
  take(wanted: number, limit_per_min: number, now_ms: number): Tokens {
    const rate_per_ms = this.#limit_per_min / MINUTE_MS;
    this.#tokens += Math.max(0, now_ms - this.#filled_at_ms) * rate_per_ms;
    this.#tokens = Math.min(this.#tokens, Math.max(1, GATHER_MS * rate_per_ms));
    this.#filled_at_ms = now_ms;
    this.#limit_per_min = limit_per_min;
    const granted = Math.min(Math.max(0, wanted), Math.floor(this.#tokens));
    this.#tokens -= granted;
    const wait_ms = granted >= wanted ? 0 : Math.ceil(((1 - this.#tokens) * MINUTE_MS) / limit_per_min);
    return { granted, wait_ms };
  }
}

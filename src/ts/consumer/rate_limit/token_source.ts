import { TokenBucket, type Tokens } from '../../common/throttling/token_bucket.js';
import { pause } from '../../common/time/backoff.js';

/** Bounds of the wait between two requests while tokens are scarce. */
const TOKEN_WAIT_MS_MIN = 20;
const TOKEN_WAIT_MS_MAX = 1_000;
/** Maximum number of tokens in one request. */
const WANTED_MAX = 10_000;
/**
 * How long items wait for a store that does not answer, before the process falls back to a local token bucket with its
 * fixed `fraction` of the limit.
 */
const FALLBACK_AFTER_MS = 5_000;
/** How long a store that does not support rate tokens is skipped. */
const UNSUPPORTED_RETRY_MS = 60_000;

/** The outcome of a request for tokens. */
export type TokenAnswer = Tokens | 'unavailable' | 'unsupported';

/** Settings and dependencies of a `TokenSource`. */
export interface TokenSourceOptions {
  readonly limit_per_min: number;
  /**
   * The fraction of the limit that this process may use while the store is unavailable or does not support rate tokens.
   */
  readonly fraction: number;
  /** Requests tokens from the store that keeps the bucket. Never rejects. */
  readonly request: (wanted: number) => Promise<TokenAnswer>;
  readonly random?: () => number;
  /** Monotonic clock. */
  readonly now_ms?: () => number;
  readonly pause?: (wait_ms: number) => Promise<void>;
}

interface Waiting {
  missing: number;
  readonly resolve: (admitted: boolean) => void;
}

/**
 * Obtains the tokens of one rate limit for one process, and serves waiting items in order. It requests only as many
 * tokens as items are waiting, so it never hoards tokens that another process could use. If the store is unavailable or
 * is a C++ store, the process falls back to its fixed fraction of the limit.
 */
export class TokenSource {
  #options: TokenSourceOptions;
  readonly #random: () => number;
  readonly #now_ms: () => number;
  readonly #pause: (wait_ms: number) => Promise<void>;
  #waiting: Waiting[] = [];
  #running = false;
  /** When the store became unavailable, or null if it has answered since. */
  #unavailable_since_ms: number | null = null;
  #retry_at_ms: number;
  #local_bucket: TokenBucket | null = null;

  constructor(options: TokenSourceOptions) {
    this.#options = options;
    this.#random = options.random ?? Math.random;
    this.#now_ms = options.now_ms ?? (() => performance.now());
    this.#pause = options.pause ?? ((wait_ms) => pause(wait_ms));
    this.#retry_at_ms = this.#now_ms();
  }

  /** Applies a changed fraction or store address. */
  use(changed: Pick<TokenSourceOptions, 'fraction' | 'request'>): void {
    this.#options = { ...this.#options, ...changed };
  }

  /** Resolves all waiting `take` calls to false. */
  close(): void {
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const { resolve } of waiting) resolve(false);
  }

  /** Resolves to true once `items` tokens are granted, or to false if `signal` fires or `close` is called first. */
  take(items: number, signal: AbortSignal): Promise<boolean> {
    if (signal.aborted) return Promise.resolve(false);
    return new Promise((resolve) => {
      const onAbort = (): void => {
        this.#waiting = this.#waiting.filter((other) => other !== waiting);
        resolve(false);
      };
      const waiting: Waiting = {
        missing: items,
        resolve: (admitted) => {
          signal.removeEventListener('abort', onAbort);
          resolve(admitted);
        },
      };
      signal.addEventListener('abort', onAbort, { once: true });
      this.#waiting.push(waiting);
      if (!this.#running) void this.#run();
    });
  }

  async #run(): Promise<void> {
    this.#running = true;
    // Wait one microtask, so that items that are dispatched together share a request.
    await Promise.resolve();
    while (this.#waiting.length > 0) {
      const wanted = Math.min(
        WANTED_MAX,
        this.#waiting.reduce((sum, { missing }) => sum + missing, 0),
      );
      const { granted, wait_ms } = await this.#tokens(wanted);
      this.#serve(granted);
      if (this.#waiting.length === 0) break;
      const pause_ms = Math.min(TOKEN_WAIT_MS_MAX, Math.max(TOKEN_WAIT_MS_MIN, wait_ms));
      // Jitter keeps processes from requesting in lockstep.
      await this.#pause(pause_ms * (0.75 + this.#random() / 2));
    }
    this.#running = false;
  }

  #serve(granted: number): void {
    let left = granted;
    while (left > 0) {
      const first = this.#waiting[0];
      // The remaining tokens were requested for callers that have been aborted since.
      if (first === undefined) return;
      const given = Math.min(left, first.missing);
      first.missing -= given;
      left -= given;
      if (first.missing > 0) return;
      this.#waiting.shift();
      first.resolve(true);
    }
  }

  async #tokens(wanted: number): Promise<Tokens> {
    const { request } = this.#options;
    if (this.#now_ms() >= this.#retry_at_ms) {
      const answer = await request(wanted);
      const now_ms = this.#now_ms();
      if (answer === 'unsupported') {
        this.#retry_at_ms = now_ms + UNSUPPORTED_RETRY_MS;
      } else if (answer === 'unavailable') {
        this.#unavailable_since_ms ??= now_ms;
        if (now_ms - this.#unavailable_since_ms < FALLBACK_AFTER_MS) return { granted: 0, wait_ms: TOKEN_WAIT_MS_MIN };
        this.#retry_at_ms = now_ms + TOKEN_WAIT_MS_MAX;
      } else {
        this.#unavailable_since_ms = null;
        this.#local_bucket = null;
        return answer;
      }
    }
    return this.#takeLocal(wanted);
  }

  #takeLocal(wanted: number): Tokens {
    const limit_per_min = this.#options.limit_per_min * this.#options.fraction;
    this.#local_bucket ??= new TokenBucket(limit_per_min, this.#now_ms());
    return this.#local_bucket.take(wanted, limit_per_min, this.#now_ms());
  }
}

import { pause } from '../../common/backoff.js';
import { TokenBucket, type Tokens } from '../../common/token_bucket.js';

/** Bounds of the waits between two questions while tokens are short, in milliseconds. */
const WAIT_MIN_MS = 20;
const WAIT_MAX_MS = 1_000;
/** Most tokens of one question. */
const WANTED_MAX = 10_000;
/** For so long, in milliseconds, items wait for a store that does not answer; then the share that is theirs is used. */
const PATIENCE_MS = 5_000;
/** How often a store is asked again that does not know the question, in milliseconds. */
const UNKNOWN_AGAIN_MS = 60_000;

/** What a question came to: tokens, no answer for now, or a store that cannot be asked. */
export type TokenAnswer = Tokens | 'no answer' | 'unknown';

export interface TokenSourceOptions {
  readonly limit_per_min: number;
  /** What part of the limit this process may use by itself, when nobody hands out tokens. */
  readonly share: number;
  /** Asks the store that keeps the limit. Never rejects. */
  readonly ask: (wanted: number) => Promise<TokenAnswer>;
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
 * The tokens of one rate limit for one process. Those who wait are served in their order. As many tokens are asked for as
 * items wait, so none lies about unused while another process could use it. A store of the original hands out none, and one
 * that is away does not either: then the process keeps to its fixed share of the limit.
 */
export class TokenSource {
  #options: TokenSourceOptions;
  readonly #random: () => number;
  readonly #now_ms: () => number;
  readonly #pause: (wait_ms: number) => Promise<void>;
  #waiting: Waiting[] = [];
  #running = false;
  /** Since when no question was answered; null: the last one was. */
  #silent_since_ms: number | null = null;
  #ask_again_at_ms: number;
  #own: TokenBucket | null = null;

  constructor(options: TokenSourceOptions) {
    this.#options = options;
    this.#random = options.random ?? Math.random;
    this.#now_ms = options.now_ms ?? (() => performance.now());
    this.#pause = options.pause ?? ((wait_ms) => pause(wait_ms));
    this.#ask_again_at_ms = this.#now_ms();
  }

  /** Others serve now, or this process has another share. */
  use(changed: Pick<TokenSourceOptions, 'share' | 'ask'>): void {
    this.#options = { ...this.#options, ...changed };
  }

  /** Nobody gets tokens any more. */
  close(): void {
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const { resolve } of waiting) resolve(false);
  }

  /** Resolves to true when `items` tokens are there, to false if `signal` fires or `close` is called before. */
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
    // All that is to be handled in this turn is asked for at once.
    await Promise.resolve();
    while (this.#waiting.length > 0) {
      const wanted = Math.min(
        WANTED_MAX,
        this.#waiting.reduce((sum, { missing }) => sum + missing, 0),
      );
      const { granted, wait_ms } = await this.#tokens(wanted);
      this.#serve(granted);
      if (this.#waiting.length === 0) break;
      const rest_ms = Math.min(WAIT_MAX_MS, Math.max(WAIT_MIN_MS, wait_ms));
      // Those who ask at the same time now shall not do so again.
      await this.#pause(rest_ms * (0.75 + this.#random() / 2));
    }
    this.#running = false;
  }

  #serve(granted: number): void {
    let left = granted;
    while (left > 0) {
      const first = this.#waiting[0];
      // Who waited for the rest has been told to stop.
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
    const { ask } = this.#options;
    if (this.#now_ms() >= this.#ask_again_at_ms) {
      const answer = await ask(wanted);
      const now_ms = this.#now_ms();
      if (answer === 'unknown') {
        this.#ask_again_at_ms = now_ms + UNKNOWN_AGAIN_MS;
      } else if (answer === 'no answer') {
        this.#silent_since_ms ??= now_ms;
        if (now_ms - this.#silent_since_ms < PATIENCE_MS) return { granted: 0, wait_ms: WAIT_MIN_MS };
        this.#ask_again_at_ms = now_ms + WAIT_MAX_MS;
      } else {
        this.#silent_since_ms = null;
        this.#own = null;
        return answer;
      }
    }
    return this.#takeOwn(wanted);
  }

  #takeOwn(wanted: number): Tokens {
    const limit_per_min = this.#options.limit_per_min * this.#options.share;
    this.#own ??= new TokenBucket(limit_per_min, this.#now_ms());
    return this.#own.take(wanted, limit_per_min, this.#now_ms());
  }
}

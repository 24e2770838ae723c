/**
 * Decides how many messages a lease group with the setting `rate_per_s` may deliver now. Each delivered message needs a
 * token. The master of the queue's first partition has the group's `DeliveryRate`, in memory alone, and the masters of
 * all partitions request their tokens from it (rate_limits.ts).
 *
 * A request gets the tokens that both of these limits allow:
 *
 * - A *token bucket* sets the average. It gains `rate_per_s` tokens each second. It saves a second's worth, or one
 *   if that is more, plus up to half a token. A worker that polls once a second thus gets the full rate.
 * - A *sliding window* allows 1.05 times the rate, rounded up, within any second. With the bucket alone, a worker could
 *   take all saved tokens and then the refill, which is twice the rate within one second.
 *
 * For a worker that asks all the time, the bucket is normally the limit. The window becomes the limit for about a second
 * after the worker has taken saved tokens, after a failover, and after the rate was lowered. A request that the window
 * cuts short also empties the bucket of its whole tokens.
 */
import type { TakeRateResponse } from '../../protocol/messages.js';

/** The window is a little over a second, because deliveries may arrive closer together than they were granted. */
const WINDOW_MS = 1_005;
/** A window may have this multiple of the rate, so that an even pace never fills it. */
const WINDOW_FACTOR = 1.05;
/** The longest time for which a request waits for room in the window. */
const POLL_WAIT_MS_MAX = 250;

/** The tokens that were granted within one millisecond. */
interface Grant {
  readonly at_ms: number;
  count: number;
}

/**
 * The rate limit of one lease group: a token bucket and a sliding window. For each request, call `noteRequest`, wait
 * until `waitMs` is 0, and then call `take`. Call `advance` first, and again after each wait. All times come from one
 * monotonic clock.
 */
export class DeliveryRate {
  #rate_per_s: number;
  /** The tokens in the bucket at `#filled_at_ms`, with the fraction of the next one. */
  #tokens = 0;
  #filled_at_ms: number;
  /** The grants of the window, oldest first, and the sum of their counts. */
  readonly #grants: Grant[] = [];
  #granted = 0;
  /** When the last request arrived, and until when requests may wait for the window. */
  #asked_at_ms = Number.NEGATIVE_INFINITY;
  #may_wait_until_ms = Number.NEGATIVE_INFINITY;

  /**
   * The bucket is empty at `since_ms`. Pass `follows_burst` if an earlier master may have just granted tokens. The window
   * then counts a second's worth as granted at `since_ms`, so that a failover allows no extra burst.
   */
  constructor(rate_per_s: number, since_ms: number, follows_burst: boolean) {
    this.#rate_per_s = rate_per_s;
    this.#filled_at_ms = since_ms;
    if (follows_burst) this.#record(Math.floor(rate_per_s), since_ms);
  }

  /**
   * Refills the bucket at the old rate until `now_ms`, and then adopts `rate_per_s`. A lower rate discards the tokens that
   * no longer fit. Call this before each of the other methods.
   */
  advance(rate_per_s: number, now_ms: number): void {
    this.#add((Math.max(0, now_ms - this.#filled_at_ms) * this.#rate_per_s) / 1_000);
    this.#filled_at_ms = now_ms;
    this.#rate_per_s = rate_per_s;
    this.#add(0);
    while ((this.#grants[0]?.at_ms ?? now_ms) <= now_ms - WINDOW_MS) this.#granted -= this.#grants.shift()?.count ?? 0;
  }

  /**
   * Records a request, and lets all requests wait for half of the time since the previous one, up to `POLL_WAIT_MS_MAX`.
   * A poll that comes a moment too early can thus wait for the window, and keeps its saved tokens. A worker that asks all
   * the time hardly ever waits.
   */
  noteRequest(now_ms: number): void {
    const wait_ms = Math.min(POLL_WAIT_MS_MAX, (now_ms - this.#asked_at_ms) / 2);
    this.#may_wait_until_ms = Math.max(this.#may_wait_until_ms, now_ms + wait_ms);
    this.#asked_at_ms = now_ms;
  }

  /**
   * Returns how long a request should wait before it calls `take`. That is normally 0. A request waits if the window
   * allows less than the bucket, and the oldest grant leaves the window within the time that `noteRequest` has allowed.
   */
  waitMs(wanted: number, now_ms: number): number {
    const [oldest] = this.#grants;
    if (oldest === undefined || Math.min(wanted, Math.floor(this.#tokens)) <= this.#room) return 0;
    const free_at_ms = oldest.at_ms + WINDOW_MS;
    return free_at_ms <= this.#may_wait_until_ms ? Math.ceil(free_at_ms - now_ms) : 0;
  }

  /**
   * Takes up to `wanted` tokens. If it grants fewer, the reply's `wait_ms` is the time until the bucket has its next one.
   * The window may stay full for longer.
   */
  take(wanted: number, now_ms: number): TakeRateResponse {
    const available = Math.min(wanted, Math.floor(this.#tokens));
    const granted = Math.min(available, this.#room);
    this.#tokens -= granted;
    // If the window was the limit, the bucket loses its whole tokens. A worker that keeps asking would otherwise save
    // them meanwhile, and get them all at once when the window has room.
    if (granted < available) this.#tokens %= 1;
    this.#record(granted, now_ms);
    return { granted, wait_ms: granted === wanted ? 0 : Math.ceil((1_000 * (1 - this.#tokens)) / this.#rate_per_s) };
  }

  /**
   * Takes back tokens that were granted at about `granted_ms`, and have led to no delivery. They return to the bucket as
   * far as it has room. They are also subtracted from the window's grants up to that time, newest first, if any remain.
   */
  refund(count: number, granted_ms: number): void {
    this.#add(count);
    let left = count;
    for (const grant of this.#grants.filter(({ at_ms }) => at_ms <= granted_ms).reverse()) {
      const part = Math.min(left, grant.count);
      grant.count -= part;
      this.#granted -= part;
      left -= part;
    }
  }

  /** The number of further tokens that the window allows. */
  get #room(): number {
    return Math.max(0, Math.ceil(WINDOW_FACTOR * this.#rate_per_s) - this.#granted);
  }

  #add(tokens: number): void {
    // The bucket saves up to half a token more than a second's worth, which makes up for a poll that comes slightly early.
    const capacity = Math.max(1, this.#rate_per_s) + Math.min((WINDOW_FACTOR - 1) * this.#rate_per_s, 0.5);
    this.#tokens = Math.min(this.#tokens + tokens, capacity);
  }

  #record(count: number, now_ms: number): void {
    if (count === 0) return;
    this.#granted += count;
    const last = this.#grants.at(-1);
    if (last !== undefined && now_ms - last.at_ms < 1) last.count += count;
    else this.#grants.push({ at_ms: now_ms, count });
  }
}

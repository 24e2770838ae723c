import type { TakeRateResponse } from '../../../../protocol/messages.js';

/** A little over a second, because the leases of two bursts take different times to reach their receiver. */
const WINDOW_MS = 1_005;
/** A window may have this multiple of the rate, so that an even pace never fills it. */
const WINDOW_FACTOR = 1.05;
/** How long a poll may wait for the window. One that came a moment too early would otherwise lose its saved tokens. */
const POLL_WAIT_MS_MAX = 250;

/** The tokens that were granted within one millisecond. */
interface Grant {
  readonly at_ms: number;
  count: number;
}

/**
 * Paces the deliveries of one group. A token bucket sets the average, and saves up to a second's tokens for a receiver
 * that polls. A sliding window keeps such a burst and the following refill out of the same second.
 */
export class DeliveryRate {
  #rate_per_s: number;
  #tokens = 0;
  #filled_at_ms: number;
  /** The grants of the window, oldest first. */
  readonly #grants: Grant[] = [];
  #granted = 0;
  #asked_at_ms = Number.NEGATIVE_INFINITY;
  #may_wait_until_ms = Number.NEGATIVE_INFINITY;

  /** The bucket is empty at `since_ms`. With `follows_burst`, the window is full then. */
  constructor(rate_per_s: number, since_ms: number, follows_burst: boolean) {
    this.#rate_per_s = rate_per_s;
    this.#filled_at_ms = since_ms;
    if (follows_burst) this.#record(Math.floor(rate_per_s), since_ms);
  }

  /** Advances to a time, and then adopts a rate. Call this before each of the other methods. */
  advance(rate_per_s: number, now_ms: number): void {
    this.#add((Math.max(0, now_ms - this.#filled_at_ms) * this.#rate_per_s) / 1_000);
    this.#filled_at_ms = now_ms;
    this.#rate_per_s = rate_per_s;
    this.#add(0);
    while ((this.#grants[0]?.at_ms ?? now_ms) <= now_ms - WINDOW_MS) this.#granted -= this.#grants.shift()?.count ?? 0;
  }

  /** Call this once for each request. Requests may wait for half of the pause before them, so only polls do. */
  noteRequest(now_ms: number): void {
    const wait_ms = Math.min(POLL_WAIT_MS_MAX, (now_ms - this.#asked_at_ms) / 2);
    this.#may_wait_until_ms = Math.max(this.#may_wait_until_ms, now_ms + wait_ms);
    this.#asked_at_ms = now_ms;
  }

  /** How long a request should wait before it calls `take`, because the window is about to have room. */
  waitMs(wanted: number, now_ms: number): number {
    const [oldest] = this.#grants;
    if (oldest === undefined || Math.min(wanted, Math.floor(this.#tokens)) <= this.#room) return 0;
    const free_at_ms = oldest.at_ms + WINDOW_MS;
    return free_at_ms <= this.#may_wait_until_ms ? Math.ceil(free_at_ms - now_ms) : 0;
  }

  /** Takes up to `wanted` tokens. */
  take(wanted: number, now_ms: number): TakeRateResponse {
    const available = Math.min(wanted, Math.floor(this.#tokens));
    const granted = Math.min(available, this.#room);
    this.#tokens -= granted;
    // A worker that waits must save nothing meanwhile, or it would get another burst just when the window has room.
    if (granted < available) this.#tokens %= 1;
    this.#record(granted, now_ms);
    return { granted, wait_ms: granted === wanted ? 0 : Math.ceil((1_000 * (1 - this.#tokens)) / this.#rate_per_s) };
  }

  /** Takes back tokens that were granted by `granted_ms`, and have led to no delivery. */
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

  get #room(): number {
    return Math.max(0, Math.ceil(WINDOW_FACTOR * this.#rate_per_s) - this.#granted);
  }

  #add(tokens: number): void {
    // The fraction of a token beyond a second's worth makes up for a poll that comes slightly early.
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

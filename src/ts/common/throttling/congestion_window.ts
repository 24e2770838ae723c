/** A request that a {@link CongestionWindow} counts. */
export interface Flight {
  readonly bytes: number;
  readonly began_ms: number;
  /** The window's total of confirmed bytes when the request began. */
  readonly confirmed_before: number;
  /** The estimated age of the other requests in flight when this one began. */
  readonly overlap_ms: number;
}

/** A request that took longer has met an outage, which says nothing about the next one. */
const LATENCY_MS_MAX = 3_000;
/** The range of the threshold for congestion. Within it, the threshold is the lowest latency so far. */
const SLOW_MS = { min: 500, max: 1_000 } as const;
/** A window always has this many extra bytes, so that batches stay efficient. */
const EXTRA_BYTES_MIN = 64 * 1024;
/** `latency_ms` falls by at most half in this time. */
const HALF_LIFE_MS = 1_000;

/**
 * Bounds the bytes in flight to what the receiver confirms within `target_ms`. More would only wait there, where
 * their sender can no longer withdraw them.
 */
export class CongestionWindow {
  /** The bytes of the unfinished requests. */
  bytes = 0;
  /** How long the slowest of the recent requests took. A master that sheds load answers a few lucky ones quickly. */
  latency_ms = 0;
  readonly #target_ms: number;
  #bytes_max: number;
  #confirmed_bytes = 0;
  #ended_ms = 0;
  /** When the last finished request began, or the first one after an idle time. */
  #round_began_ms = 0;
  #slow_ms: number = SLOW_MS.max;

  constructor(target_ms: number, first_bytes_max: number) {
    this.#target_ms = target_ms;
    this.#bytes_max = first_bytes_max;
  }

  /**
   * The bytes that may be in flight. Without congestion, `extra_bytes` are allowed beyond the measured rate, so
   * that the window can grow, and competing senders reach equal rates.
   */
  size(extra_bytes: number): number {
    // On a very slow disk, the extra bytes of several senders would outlast an attempt, and be written again.
    const slowness = Math.max(1, this.latency_ms / this.#slow_ms);
    return this.#bytes_max + Math.max(EXTRA_BYTES_MIN, extra_bytes / slowness ** 2);
  }

  /** Continues with the size of another window, unless this one has a limit of its own. */
  inherit(other: CongestionWindow): void {
    if (this.#bytes_max === Number.POSITIVE_INFINITY) this.#bytes_max = other.#bytes_max;
  }

  /** Counts a request, whether or not there is room. Pass the result to `end`. */
  begin(bytes: number, now_ms: number): Flight {
    if (this.bytes === 0) this.#round_began_ms = now_ms;
    this.bytes += bytes;
    const overlap_ms = now_ms - this.#round_began_ms;
    return { bytes, began_ms: now_ms, confirmed_before: this.#confirmed_bytes, overlap_ms };
  }

  /** Ends a request, and adjusts the window to the rate of confirmations while it was in flight. */
  end({ bytes, began_ms, confirmed_before, overlap_ms }: Flight, confirmed_bytes: number, now_ms: number): void {
    this.bytes -= bytes;
    this.#confirmed_bytes += confirmed_bytes;
    const elapsed_ms = now_ms - began_ms;
    if (confirmed_bytes > 0) this.#slow_ms = Math.max(SLOW_MS.min, Math.min(this.#slow_ms, elapsed_ms));
    const earlier_ms = this.latency_ms / 2 ** ((now_ms - this.#ended_ms) / HALF_LIFE_MS);
    this.latency_ms = Math.min(Math.max(elapsed_ms, earlier_ms), LATENCY_MS_MAX);
    this.#ended_ms = now_ms;
    this.#round_began_ms = Math.max(this.#round_began_ms, began_ms);
    const drained_bytes = this.#confirmed_bytes - confirmed_before;
    // One commit answers many requests at once. As in TCP's BBR, their bytes count over the time that they took.
    const bytes_per_ms = drained_bytes / Math.max(1, elapsed_ms, overlap_ms);
    const bytes_max = bytes_per_ms * this.#target_ms;
    // After a quick reply, or one for a few bytes, a low rate means that the sender had little to send.
    const had_room =
      elapsed_ms <= this.#target_ms || (confirmed_bytes > 0 && drained_bytes + this.bytes < EXTRA_BYTES_MIN);
    this.#bytes_max = had_room ? Math.max(this.#bytes_max, bytes_max) : bytes_max;
  }
}

/** A request that a {@link CongestionWindow} counts. */
export interface Flight {
  readonly bytes: number;
  readonly began_ms: number;
  /** The window's total of confirmed bytes when the request began. */
  readonly confirmed_before: number;
}

/** The `target_ms` of a client whose sends have this time limit. It stays well below the time limit of one attempt. */
export function clientTargetMs(timeout_ms: number): number {
  return Math.min(500, timeout_ms / 10);
}

/**
 * Bounds the bytes in flight to what the receiver confirms within `target_ms`. More would only wait there, where
 * their sender can no longer withdraw them.
 */
export class CongestionWindow {
  /** The bytes of the unfinished requests. */
  bytes = 0;
  /** How long the latest successful request took. */
  latency_ms = 0;
  readonly #target_ms: number;
  #bytes_max: number;
  #confirmed_bytes = 0;

  constructor(target_ms: number, first_bytes_max: number) {
    this.#target_ms = target_ms;
    this.#bytes_max = first_bytes_max;
  }

  /**
   * The bytes that may start now. It is positive while nothing is in flight. `extra_bytes` are allowed beyond the
   * measured rate, so that the window can grow, and competing senders reach equal shares.
   */
  room(extra_bytes: number): number {
    return this.#bytes_max + extra_bytes - this.bytes;
  }

  /** Counts a request, whether or not there is room. Pass the result to `end`. */
  begin(bytes: number, now_ms: number): Flight {
    this.bytes += bytes;
    return { bytes, began_ms: now_ms, confirmed_before: this.#confirmed_bytes };
  }

  /** Ends a request, and adjusts the window to the rate of confirmations while it was in flight. */
  end({ bytes, began_ms, confirmed_before }: Flight, confirmed_bytes: number, now_ms: number): void {
    this.bytes -= bytes;
    this.#confirmed_bytes += confirmed_bytes;
    const elapsed_ms = now_ms - began_ms;
    if (confirmed_bytes > 0) this.latency_ms = elapsed_ms;
    const bytes_per_ms = (this.#confirmed_bytes - confirmed_before) / Math.max(1, elapsed_ms);
    const bytes_max = bytes_per_ms * this.#target_ms;
    // After a quick reply, a low rate means that the sender had little to send.
    if (elapsed_ms > this.#target_ms || bytes_max > this.#bytes_max) this.#bytes_max = bytes_max;
  }
}

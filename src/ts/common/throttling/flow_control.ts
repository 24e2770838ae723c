/** Decides how much a client accepts and has in flight, so that an overload costs only the excess. */
// An application's tests may replace the global `performance` with a fake.
import { performance } from 'node:perf_hooks';
import { CongestionWindow, type Flight } from './congestion_window.js';
import { DrainRate } from './drain_rate.js';
import { StallMeter } from './stall_meter.js';

/** See `CongestionWindow.size`. */
const EXTRA_BYTES = 192 * 1024;
/** A request should take at most this fraction of a send's time limit. */
const TARGET_FRACTION = 0.1;
/** A thread has one event loop, so all of its senders share a timer. */
const STALLS = new StallMeter();

type Stalls = Pick<StallMeter, 'begin' | 'end'>;

/** The number of messages that fill a request, and the time that one should take at most. */
export interface RequestLimits {
  readonly items_max: number;
  readonly target_ms: number;
  /**
   * The window before the first reply, without its extra bytes.
   * @default no limit
   */
  readonly first_bytes_max?: number;
}

/** A number of messages, and their size. */
export interface Amount {
  readonly items: number;
  readonly bytes: number;
}

/** Measures how fast the cluster confirms the messages of one backlog. */
export class FlowControl {
  readonly #waiting: Amount;
  readonly #request_items_max: number;
  readonly #window: CongestionWindow;
  readonly #rate: DrainRate;
  /** The window's clock stops during a stall, because a reply that is read late says nothing about the cluster. */
  readonly #stalls: Stalls;
  #items_in_flight = 0;

  /** `waiting` is the caller's own count of the unsent messages. `timeout_ms` is the usual time limit of a send. */
  constructor(waiting: Amount, limits: RequestLimits, timeout_ms: number, stalls: Stalls = STALLS) {
    const { items_max, target_ms, first_bytes_max = Number.POSITIVE_INFINITY } = limits;
    this.#stalls = stalls;
    this.#waiting = waiting;
    this.#request_items_max = items_max;
    this.#window = new CongestionWindow(Math.min(target_ms, TARGET_FRACTION * timeout_ms), first_bytes_max);
    this.#rate = new DrainRate(timeout_ms);
  }

  /** The number of messages that wait or are in flight. */
  get items(): number {
    return this.#waiting.items + this.#items_in_flight;
  }

  /** The size of those messages. */
  get bytes(): number {
    return this.#waiting.bytes + this.#window.bytes;
  }

  /** The bytes that may be in flight. */
  get window_bytes(): number {
    return this.#window.size(EXTRA_BYTES);
  }

  /** The bytes that further requests may carry now. It is positive while nothing is in flight. */
  get room_bytes(): number {
    return this.window_bytes - this.#window.bytes;
  }

  /** See `DrainRate.neededMs`. It is 0 without a backlog. */
  get needed_ms(): number {
    return this.#hasBacklog() ? this.#rate.neededMs(this.#window.latency_ms) : 0;
  }

  /** Decides whether `count` messages with this time limit may wait behind the others. */
  admit(count: number, timeout_ms: number): boolean {
    if (!this.#hasBacklog()) this.#rate.reset();
    // A send must have time for two requests at its turn, and the estimate already includes one.
    return this.#rate.admit(count, this.items, this.bytes, timeout_ms - this.needed_ms / 2);
  }

  /** Call this when messages move here from another backlog. They would otherwise all leave at once. */
  inherit(other: FlowControl): void {
    this.#window.inherit(other.#window);
  }

  /** Counts a request as in flight. Pass the result to `end`. */
  begin({ items, bytes }: Amount): Flight {
    this.#items_in_flight += items;
    return this.#window.begin(bytes, performance.now() - this.#stalls.begin());
  }

  /** Stops counting a request of `items` messages that has its outcome. */
  end(flight: Flight, items: number, stored: Amount): void {
    const now_ms = performance.now();
    this.#items_in_flight -= items;
    this.#window.end(flight, stored.bytes, now_ms - this.#stalls.end());
    if (!this.#hasBacklog()) this.#rate.reset();
    else if (stored.items > 0) this.#rate.record(stored.items, stored.bytes, now_ms);
  }

  /** Whether the waiting messages fill a request. Fewer may only be waiting for their keys, or for the next reply. */
  #hasBacklog(): boolean {
    return this.#waiting.items >= this.#request_items_max || this.#waiting.bytes >= EXTRA_BYTES;
  }
}

/** Decides how much a producer accepts and has in flight for one master, so that an overload costs only the excess. */
import { CongestionWindow, clientTargetMs, type Flight } from '../../common/congestion_window.js';
import { DrainRate } from '../../common/drain_rate.js';
import type { CallDeadline } from './call_deadline.js';

/** See `CongestionWindow.room`. */
const EXTRA_BYTES = 256 * 1024;
/** This many waiting items, or `EXTRA_BYTES` of them, are a backlog. Fewer are only waiting for the next reply. */
const BACKLOG_ITEMS_MIN = 3_000;

/** A number of items, and their size. */
export interface Amount {
  readonly items: number;
  readonly bytes: number;
}

/** Measures how fast a master confirms items. */
export class FlowControl {
  readonly #waiting: Amount;
  readonly #window: CongestionWindow;
  readonly #rate: DrainRate;
  #items_in_flight = 0;

  /** `waiting` is the caller's own count of the unsent items. `timeout_ms` is the usual time limit of a call. */
  constructor(waiting: Amount, timeout_ms: number) {
    this.#waiting = waiting;
    this.#window = new CongestionWindow(clientTargetMs(timeout_ms), Number.POSITIVE_INFINITY);
    this.#rate = new DrainRate(timeout_ms);
  }

  /** The bytes that further requests may carry now. */
  get room_bytes(): number {
    return this.#window.room(EXTRA_BYTES);
  }

  /** See `DrainRate.neededMs`. It is 0 without a backlog. */
  get needed_ms(): number {
    return this.#hasBacklog() ? this.#rate.neededMs(this.#window.latency_ms) : 0;
  }

  /** Decides whether `count` items may wait behind the others. */
  admit(count: number, { timeout_ms }: CallDeadline): boolean {
    const { items, bytes } = this.#waiting;
    // A send must have time for two requests at its turn, and the estimate already includes one.
    const drain_ms_max = timeout_ms - this.needed_ms / 2;
    return this.#rate.admit(count, items + this.#items_in_flight, bytes + this.#window.bytes, drain_ms_max);
  }

  /** Counts a request as in flight. Pass the result to `end`. */
  begin({ items, bytes }: Amount): Flight {
    this.#items_in_flight += items;
    return this.#window.begin(bytes, performance.now());
  }

  /** Stops counting a request that has its outcome. */
  end(flight: Flight, sent: Amount, stored: Amount): void {
    const now_ms = performance.now();
    this.#items_in_flight -= sent.items;
    this.#window.end(flight, stored.bytes, now_ms);
    if (!this.#hasBacklog()) this.#rate.reset();
    else if (stored.items > 0) this.#rate.record(stored.items, stored.bytes, now_ms);
  }

  #hasBacklog(): boolean {
    return this.#waiting.items >= BACKLOG_ITEMS_MIN || this.#waiting.bytes >= EXTRA_BYTES;
  }
}

/**
 * Lets sends wait in the gateway while their stores are busy, and refuses them by their queueing delay. A send that waits
 * here has a known outcome and delays no worker. Once a master has proposed it, neither holds.
 */
import { CongestionWindow, type Flight } from '../../../common/throttling/congestion_window.js';
import { DrainRate } from '../../../common/throttling/drain_rate.js';
import type { Environment } from '../../../common/time/environment.js';
import { TIMEOUT_MS, type WaitingCaller } from '../../../store_client/queues/connection/connection.js';

/** A queue has about as many bytes in flight as its stores confirm in this time. */
const TARGET_MS = 250;
/** The queues with sends in progress together get this many bytes beyond that. */
const EXTRA_BYTES = 1024 * 1024;
/** The time in which the waiting sends must be able to drain: in a burst, and once the queue has had to refuse some. */
const DRAIN_MS_MAX = { burst: 12_000, overload: 1_000 } as const;
/** The shorter time applies for this long after a refusal. */
const OVERLOAD_MS = 3_000;
/** Stores that confirm nothing for this long have an outage, such as a failover, and not an overload. */
const OUTAGE_MS = 1_500;
/** A refusal must reach the caller in time, so a send waits for only this fraction of the caller's time. */
const WAIT_FRACTION = 0.9;

type Clock = Pick<Environment, 'monotonic_ms' | 'after'>;

/** A send that has its turn. Pass it to `SendAdmission.end`. */
export interface AdmittedSend {
  readonly queue: string;
  readonly window: CongestionWindow;
  readonly flight: Flight;
}

interface WaitingSend {
  readonly bytes: number;
  readonly caller: WaitingCaller;
  readonly arrived_ms: number;
  readonly resolve: (admitted: AdmittedSend | null) => void;
  readonly cancelTimer: () => void;
}

/** Admits the sends of each queue in the order of their arrival. It keeps nothing for an idle queue. */
export class SendAdmission {
  readonly #clock: Clock;
  /** By queue, while it has sends in flight. */
  readonly #windows = new Map<string, CongestionWindow>();
  /** By queue, while its window has no room. */
  readonly #waiting = new Map<string, WaitingSends>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Admits a send of at least one byte. It returns a promise if the send must wait, which resolves to null for a refusal. */
  begin(queue: string, bytes: number, caller: WaitingCaller): AdmittedSend | Promise<AdmittedSend | null> {
    const window = this.#windows.get(queue) ?? new CongestionWindow(TARGET_MS, 0);
    this.#windows.set(queue, window);
    const admitted = this.#waiting.has(queue) ? undefined : this.#tryStart(queue, window, bytes);
    if (admitted !== undefined) return admitted;
    const waiting = this.#waiting.get(queue) ?? new WaitingSends(this.#clock);
    this.#waiting.set(queue, waiting);
    return waiting.add(bytes, caller);
  }

  /** Ends a send, and starts or refuses those that wait behind it. */
  end({ queue, window, flight }: AdmittedSend, has_failed = false): void {
    window.end(flight, has_failed ? 0 : flight.bytes, this.#clock.monotonic_ms());
    const waiting = this.#waiting.get(queue);
    if (waiting !== undefined) {
      if (!has_failed) waiting.noteConfirmed(flight.bytes);
      waiting.start(Math.min(1.5 * window.latency_ms, OUTAGE_MS), (bytes) => this.#tryStart(queue, window, bytes));
      if (waiting.is_empty && this.#hasRoom(window)) this.#waiting.delete(queue);
    }
    if (window.bytes === 0) this.#windows.delete(queue);
  }

  #tryStart(queue: string, window: CongestionWindow, bytes: number): AdmittedSend | undefined {
    if (!this.#hasRoom(window)) return undefined;
    return { queue, window, flight: window.begin(bytes, this.#clock.monotonic_ms()) };
  }

  #hasRoom(window: CongestionWindow): boolean {
    return window.bytes < window.size(EXTRA_BYTES / this.#windows.size);
  }
}

/** The sends to one queue that wait for their turn, oldest first. */
class WaitingSends {
  readonly #clock: Clock;
  readonly #sends = new Set<WaitingSend>();
  readonly #rate = new DrainRate(DRAIN_MS_MAX.burst);
  #bytes = 0;
  #confirmed_ms = Number.NEGATIVE_INFINITY;
  #overloaded_until_ms = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get is_empty(): boolean {
    return this.#sends.size === 0;
  }

  /** Resolves to null for a refusal. */
  add(bytes: number, caller: WaitingCaller): Promise<AdmittedSend | null> {
    const arrived_ms = this.#clock.monotonic_ms();
    // Behind a long wait that never ends, each send would get its turn just before its caller gives up.
    const drain_ms_max = arrived_ms < this.#overloaded_until_ms ? DRAIN_MS_MAX.overload : DRAIN_MS_MAX.burst;
    if (!this.#rate.admit(1, this.#sends.size, this.#bytes, drain_ms_max)) {
      this.#noteOverload();
      return Promise.resolve(null);
    }
    return new Promise((resolve) => {
      const wait_ms = Math.max(0, Math.min(TIMEOUT_MS, WAIT_FRACTION * caller.left_ms));
      const cancelTimer = this.#clock.after(wait_ms, () => this.#refuse(send));
      const send = { bytes, caller, arrived_ms, resolve, cancelTimer };
      this.#sends.add(send);
      this.#bytes += bytes;
    });
  }

  noteConfirmed(bytes: number): void {
    this.#confirmed_ms = this.#clock.monotonic_ms();
    this.#rate.record(1, bytes, this.#confirmed_ms);
  }

  /** Starts sends while `tryStart` has room, and refuses those whose callers do not wait for another `needed_ms`. */
  start(needed_ms: number, tryStart: (bytes: number) => AdmittedSend | undefined): void {
    for (const send of this.#sends) {
      if (send.caller.is_gone || send.caller.left_ms < needed_ms) {
        this.#refuse(send);
        continue;
      }
      const admitted = tryStart(send.bytes);
      if (admitted === undefined) return;
      this.#remove(send, admitted);
    }
  }

  #refuse(send: WaitingSend): void {
    if (this.#clock.monotonic_ms() - send.arrived_ms > DRAIN_MS_MAX.overload) this.#noteOverload();
    this.#remove(send, null);
  }

  #noteOverload(): void {
    const now_ms = this.#clock.monotonic_ms();
    if (now_ms - this.#confirmed_ms < OUTAGE_MS) this.#overloaded_until_ms = now_ms + OVERLOAD_MS;
  }

  #remove(send: WaitingSend, outcome: AdmittedSend | null): void {
    this.#sends.delete(send);
    this.#bytes -= send.bytes;
    send.cancelTimer();
    send.resolve(outcome);
  }
}

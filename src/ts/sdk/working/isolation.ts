import { startTimer, stopTimer } from '../clock.js';
import { ConditionVariable } from '../waiting.js';

/** The longest time for which the workers stop receiving at a stretch. */
const PAUSE_MS_MAX = 10_000;
/** An isolated message waits at most this many periods for the other handlers. Workers pause in every second one. */
const WAIT_PERIODS = 5;

/** What `Isolation` needs to know of a worker. */
export interface Isolated {
  /** The number of the worker's unsettled messages, plus 1 while it receives. */
  readonly load: number;
  /** How long a handler of the worker may run. */
  readonly timeout_ms: number;
  /** Ends the worker's receive. */
  stopReceiving(): void;
}

/**
 * Pauses all workers of a client while one of them handles a message that may crash the process. A crash then costs no
 * other message an attempt. Every pause and wait is limited, because a handler may be waiting for a paused worker.
 */
export class Isolation {
  /** Notified whenever the state of a worker or of this object changes. */
  readonly changes = new ConditionVariable();
  readonly workers = new Set<Isolated>();
  /** No worker receives while this is set. */
  is_paused = false;
  /** Whether a message is being isolated. A worker gives back another such message while this is set. */
  is_taken = false;

  /**
   * Calls `handle` for `count` unsettled messages, once they are the client's only ones or `closing` has fired.
   * `handle` must resolve when they are settled, and must not reject.
   */
  async runAlone(count: number, closing: AbortSignal, handle: () => Promise<unknown>): Promise<void> {
    // A handler may wait for a paused worker, so these limits must stay below that handler's timeout.
    const timeout_ms = Math.min(...[...this.workers].map((worker) => worker.timeout_ms));
    const pause_ms = Math.min(PAUSE_MS_MAX, timeout_ms / (3 * WAIT_PERIODS));
    const mayStart = (): boolean => closing.aborted || this.#load === count;
    this.is_taken = true;
    for (let periods = 1; ; periods += 2) {
      this.#pause();
      if ((await this.#within(pause_ms, mayStart)) || periods >= WAIT_PERIODS) break;
      this.#resume();
      await this.#within(pause_ms, () => closing.aborted);
    }
    let is_settled = false;
    void handle().then(() => {
      is_settled = true;
      this.changes.notify();
    });
    await this.#within(pause_ms, () => is_settled);
    this.#resume();
    await this.#within((WAIT_PERIODS - 1) * pause_ms, () => is_settled);
    this.is_taken = false;
    this.changes.notify();
  }

  get #load(): number {
    let load = 0;
    for (const worker of this.workers) load += worker.load;
    return load;
  }

  /** A worker whose receive has ended this way releases any messages that it still gets. */
  #pause(): void {
    this.is_paused = true;
    for (const worker of this.workers) worker.stopReceiving();
  }

  #resume(): void {
    this.is_paused = false;
    this.changes.notify();
  }

  /** Waits at most `wait_ms` for a condition, and returns whether it holds. */
  async #within(wait_ms: number, isMet: () => boolean): Promise<boolean> {
    let is_over = false;
    const timer = startTimer(() => {
      is_over = true;
      this.changes.notify();
    }, wait_ms);
    await this.changes.until(() => is_over || isMet());
    stopTimer(timer);
    return isMet();
  }
}

/** The deadlines of handler calls. Calls that start in the same millisecond share a timer, which saves one per item. */
import { startTimer } from '../../common/time/timers.js';

/** One deadline, and the calls that wait for it. Its timer runs only while a call is watched. */
export class SharedDeadline {
  /** The deadline in Unix milliseconds, or Infinity for none. */
  readonly at_ms: number;
  readonly #wait_ms: number;
  /** One entry per call, which is null once the call has ended. */
  readonly #callbacks: ((() => void) | null)[] = [];
  #watched = 0;
  #timer: NodeJS.Timeout | undefined;
  #expired = false;

  constructor(at_ms: number, wait_ms: number) {
    this.at_ms = at_ms;
    this.#wait_ms = wait_ms;
  }

  /** Whether the timer has fired. */
  get expired(): boolean {
    return this.#expired;
  }

  /** Calls `onDeadline` at the deadline, unless the returned number is passed to `unwatch` first. */
  watch(onDeadline: () => void): number {
    // Unreferenced, so that the deadline alone does not keep the process alive.
    if (this.#watched === 0) this.#timer = startTimer(() => this.#expire(), this.#wait_ms)?.unref();
    this.#watched += 1;
    return this.#callbacks.push(onDeadline) - 1;
  }

  /** Ends a watch. Call it once for each `watch`, even after the deadline. */
  unwatch(watch: number): void {
    this.#callbacks[watch] = null;
    this.#watched -= 1;
    if (this.#watched === 0) clearTimeout(this.#timer);
  }

  #expire(): void {
    this.#expired = true;
    for (const callback of this.#callbacks) callback?.();
  }
}

/** Gives each handler call its deadline. */
export class HandlerDeadlines {
  readonly #wait_ms: number;
  #latest: SharedDeadline | null = null;
  #latest_start_ms = 0;

  /** `deadline_ms` is the time that a call may take, or 0 for no limit. */
  constructor(deadline_ms: number) {
    this.#wait_ms = deadline_ms === 0 ? Number.POSITIVE_INFINITY : deadline_ms;
  }

  /** Returns the deadline of a call that starts now. */
  next(): SharedDeadline {
    const now_ms = Math.floor(performance.now());
    // Timers round their time differently, so a deadline of 1 ms can expire within the millisecond.
    if (this.#latest === null || this.#latest.expired || now_ms !== this.#latest_start_ms) {
      this.#latest = new SharedDeadline(Date.now() + this.#wait_ms, this.#wait_ms);
      this.#latest_start_ms = now_ms;
    }
    return this.#latest;
  }
}

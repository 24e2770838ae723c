import { epochMs } from '../base/clock.js';

/** One server's time, which a request states so that the server can refuse it if it arrives late. */
export class ServerClock {
  /** How far the server's clock is ahead of `epochMs`. */
  #offset_ms = 0;

  /** Whole milliseconds since 1970. */
  now(): number {
    return Math.round(epochMs() + this.#offset_ms);
  }

  /** Takes the time from a reply. It ignores NaN, which stands for a reply without one. */
  set(time_ms: number): void {
    if (!Number.isNaN(time_ms)) this.#offset_ms = time_ms - epochMs();
  }
}

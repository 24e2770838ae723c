import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Environment } from '../../src/ts/common/time/environment.js';

/** The longest virtual time that `finish` and `until` wait. */
const RECEIVE_WAIT_MS_MAX = 120_000;

/** An environment whose time passes only when a test says so, and whose random numbers are the same in every run. */
export class VirtualClock implements Environment {
  /** The wall clock's lead over the monotonic clock. Change it to set the wall clock. */
  wall_offset_ms = 1_800_000_000_000;
  #now_ms: number;
  #seed = 1;
  #held = 0;
  readonly #timers: { readonly at_ms: number; readonly run: () => void }[] = [];

  constructor(start_ms = 0) {
    this.#now_ms = start_ms;
  }

  get timer_count() {
    return this.#timers.length;
  }

  monotonic_ms() {
    return this.#now_ms;
  }

  wall_ms() {
    return this.#now_ms + this.wall_offset_ms;
  }

  /** Like a real timer, this one takes at least a millisecond. */
  after(delay_ms: number, run: () => void) {
    const timer = { at_ms: this.#now_ms + Math.max(1, Math.ceil(delay_ms)), run };
    this.#timers.splice(this.#countDue(timer.at_ms), 0, timer);
    return () => {
      const index = this.#timers.indexOf(timer, this.#countDue(timer.at_ms - 1));
      if (index >= 0) this.#timers.splice(index, 1);
    };
  }

  /** The number of timers that are due by a time. It is a binary search, because some tests hold thousands. */
  #countDue(time_ms: number) {
    let [low, high] = [0, this.#timers.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.#timers[middle]?.at_ms ?? 0) <= time_ms) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  random() {
    this.#seed = (this.#seed * 48_271) % (2 ** 31 - 1);
    return this.#seed * 131_071;
  }

  /** Keeps the time still until some work that uses the real event loop has finished. */
  hold<Result>(work: Promise<Result>): Promise<Result> {
    this.#held += 1;
    return work.finally(() => {
      this.#held -= 1;
    });
  }

  async advance(duration_ms: number) {
    await this.advanceTo(this.#now_ms + duration_ms);
  }

  async advanceTo(end_ms: number) {
    await this.#run(end_ms, () => false);
  }

  /** Like `advance`, for code that uses no promises. */
  advanceSync(duration_ms: number) {
    const end_ms = this.#now_ms + duration_ms;
    while (this.#fireNext(end_ms));
  }

  /** Fires every pending timer now. The timers that those start stay pending. */
  fireAll() {
    for (const { run } of this.#timers.splice(0)) run();
  }

  /** Like `advance`, but stops as soon as the condition holds. */
  async pass(duration_ms: number, holds: () => boolean) {
    await this.#run(this.#now_ms + duration_ms, holds);
  }

  /** Lets time pass until the condition holds. */
  async until(what: string, holds: () => boolean) {
    if (!(await this.#run(this.#now_ms + RECEIVE_WAIT_MS_MAX, holds))) throw new Error(`gave up waiting until ${what}`);
  }

  /** Lets time pass until an operation has finished, and returns its outcome. */
  async finish<Result>(operation: Promise<Result>): Promise<Result> {
    let is_done = false;
    const done = () => {
      is_done = true;
    };
    operation.then(done, done);
    await this.until('an operation finishes', () => is_done);
    return operation;
  }

  async #run(end_ms: number, isDone: () => boolean) {
    for (;;) {
      do await nextTurn();
      while (this.#held > 0);
      if (isDone()) return true;
      if (!this.#fireNext(end_ms)) return false;
    }
  }

  /** Moves to the next timer and fires it, or moves to `end_ms` and returns false. */
  #fireNext(end_ms: number) {
    const [timer] = this.#timers;
    this.#now_ms = Math.min(end_ms, timer?.at_ms ?? end_ms);
    if (timer === undefined || timer.at_ms > end_ms) return false;
    this.#timers.shift();
    timer.run();
    return true;
  }
}

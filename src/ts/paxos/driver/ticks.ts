/** When the groups of a node hear of the time: as soon as one has something to do then, as most have nothing to do most of the time. */
import type { Runtime } from '../runtime.js';

/** While a group waits for something, it hears of the time so often. */
const BUSY_MS = 25;
/** The longest time without a tick: what is no group's wants to be looked after too. */
const REST_MS = 100;
/** A tick that is at least this late is reported to the groups as a stall of the process. */
export const STALL_MIN_MS = 50;
/** Timers of Node.js may be so much too early. */
const EARLY_MS = 2;

export class Ticks {
  /** Until when ticks change nothing in each group (`core/quiet.ts`). */
  readonly #quiet_until_ms: Float64Array;
  readonly #runtime: Pick<Runtime, 'monotonic_ms' | 'after'>;
  readonly #run: (late_ms: number) => void;
  /** Of the next tick; while there is none to be set, -Infinity. */
  #next_at_ms = Number.NEGATIVE_INFINITY;
  #stopped = false;
  #stopTimer: () => void = () => undefined;

  /** `run` is called at each tick, from `start` on, with the time by which the tick is late. */
  constructor(groups: number, runtime: Pick<Runtime, 'monotonic_ms' | 'after'>, run: (late_ms: number) => void) {
    this.#quiet_until_ms = new Float64Array(groups).fill(Number.NEGATIVE_INFINITY);
    this.#runtime = runtime;
    this.#run = run;
  }

  start(): void {
    this.#next();
  }

  stop(): void {
    this.#stopped = true;
    this.#stopTimer();
  }

  /** A group took an input at `now_ms`, and is quiet until `until_ms`. */
  heed(group: number, until_ms: number, now_ms: number): void {
    this.#quiet_until_ms[group] = until_ms;
    const at_ms = tickAt(until_ms, now_ms);
    if (at_ms < this.#next_at_ms) this.#wakeAt(at_ms, now_ms);
  }

  /** The groups that have something to do. */
  *due(now_ms: number): Generator<number> {
    for (const [group, until_ms] of this.#quiet_until_ms.entries()) if (until_ms <= now_ms) yield group;
  }

  #wakeAt(at_ms: number, now_ms: number): void {
    this.#stopTimer();
    this.#next_at_ms = at_ms;
    this.#stopTimer = this.#runtime.after(at_ms - now_ms, () => this.#tick());
  }

  #tick(): void {
    const late_ms = Math.max(0, this.#runtime.monotonic_ms() - this.#next_at_ms);
    this.#next_at_ms = Number.NEGATIVE_INFINITY;
    this.#run(late_ms);
    this.#next();
  }

  #next(): void {
    if (this.#stopped) return;
    const now_ms = this.#runtime.monotonic_ms();
    let at_ms = now_ms + REST_MS;
    for (const until_ms of this.#quiet_until_ms) at_ms = Math.min(at_ms, tickAt(until_ms, now_ms));
    this.#wakeAt(at_ms, now_ms);
  }
}

/** When a group wants to hear of the time that is quiet until `until_ms`. */
function tickAt(until_ms: number, now_ms: number): number {
  return until_ms > now_ms ? until_ms + EARLY_MS : now_ms + BUSY_MS;
}

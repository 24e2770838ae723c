import type { Environment } from '../../common/time/environment.js';

/** At most one append is timed in this interval. */
const SAMPLE_EVERY_MS = 500;
const SAMPLES_MIN = 8;
const SAMPLES_MAX = 16;
const SAMPLE_AGE_MS_MAX = 60_000;
/** The interval of the timer that runs during a timed append. */
const TICK_MS = 3;
/** An append needs only a few turns of the event loop. One that outlasts this many ticks has waited for the disk. */
const DISK_BOUND_TICKS = 7;

/** How long the recent appends took. */
export interface AppendTimes {
  /** The median, including any wait for the event loop. */
  readonly median_ms: number;
  /** Whether three quarters of them waited for the disk for about 20 ms or more. */
  readonly is_disk_bound: boolean;
}

interface Sample {
  readonly began_ms: number;
  took_ms: number;
  ticks: number;
}

/**
 * Times a sample of a log's appends. Elapsed time cannot tell a slow disk from a busy or starved process, so it also
 * counts the ticks of a short timer, which such a process delays as much as the append's callback.
 */
export class AppendTimer {
  readonly #clock: Pick<Environment, 'monotonic_ms' | 'after'>;
  #samples: Sample[] = [];
  #timed: { readonly append: object; readonly sample: Sample } | null = null;
  #stopTick: (() => void) | null = null;
  #due_at_ms = Number.NEGATIVE_INFINITY;

  constructor(clock: Pick<Environment, 'monotonic_ms' | 'after'>) {
    this.#clock = clock;
  }

  /** Notes the start of an append, which any object can identify. */
  began(append: object): void {
    if (this.#timed !== null) return;
    const began_ms = this.#clock.monotonic_ms();
    if (began_ms < this.#due_at_ms) return;
    this.#due_at_ms = began_ms + SAMPLE_EVERY_MS;
    this.#timed = { append, sample: { began_ms, took_ms: 0, ticks: 0 } };
    this.#countTicks(this.#timed.sample);
  }

  /** Notes that an append is durable. */
  ended(append: object): void {
    if (this.#timed === null || this.#timed.append !== append) return;
    const { sample } = this.#timed;
    this.#timed = null;
    this.#stopTick?.();
    sample.took_ms = this.#clock.monotonic_ms() - sample.began_ms;
    if (this.#samples.push(sample) > SAMPLES_MAX) this.#samples.shift();
  }

  /** Returns null if there were too few recent appends. */
  read(): AppendTimes | null {
    const now_ms = this.#clock.monotonic_ms();
    const recent = this.#samples.filter(({ began_ms }) => now_ms - began_ms < SAMPLE_AGE_MS_MAX);
    if (recent.length < SAMPLES_MIN) return null;
    const times_ms = recent.map(({ took_ms }) => took_ms).sort((a, b) => a - b);
    const disk_bound = recent.filter(({ ticks }) => ticks >= DISK_BOUND_TICKS);
    return { median_ms: times_ms[recent.length >> 1] ?? 0, is_disk_bound: disk_bound.length >= 0.75 * recent.length };
  }

  /** Forgets the finished appends. */
  clear(): void {
    this.#samples = [];
  }

  #countTicks(sample: Sample): void {
    this.#stopTick = this.#clock.after(TICK_MS, () => {
      sample.ticks += 1;
      if (sample.ticks < DISK_BOUND_TICKS) this.#countTicks(sample);
    });
  }
}

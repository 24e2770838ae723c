/** Counts what happens to a queue in each second, and finds when it is normal again. */

/** A recovery counts once this many seconds in a row are normal. */
const NORMAL_SECONDS = 5;
/** A normal second reaches this share of the steady rate. */
export const NORMAL_RATE_SHARE = 0.9;
const NORMAL_P99_FACTOR = 2;

/** The counts of a `Second`. */
export type Count = 'offered' | 'confirmed' | 'failed' | 'handled';

/** One second. Its latencies belong to the sends that were confirmed in it, and are infinite if there were none. */
export type Second = Record<Count | 'p50_ms' | 'p99_ms', number>;

const EMPTY: Readonly<Second> = { offered: 0, confirmed: 0, failed: 0, handled: 0, p50_ms: Infinity, p99_ms: Infinity };

/** The seconds of one queue. It keeps single latencies only for the current second. */
export class Timeline {
  readonly #now: () => number;
  readonly #past: Second[] = [];
  #current: Second = { ...EMPTY };
  #latencies_ms: number[] = [];

  /** `now` returns the seconds since the start. */
  constructor(now: () => number) {
    this.#now = now;
  }

  /** The seconds that have ended. */
  get seconds(): readonly Second[] {
    this.#advance();
    return this.#past;
  }

  count(name: Count, latency_ms?: number): void {
    this.#advance();
    this.#current[name] += 1;
    if (latency_ms !== undefined) this.#latencies_ms.push(latency_ms);
  }

  #advance(): void {
    for (const ended = Math.floor(this.#now()); this.#past.length < ended; ) {
      this.#current.p50_ms = quantile(this.#latencies_ms, 0.5);
      this.#current.p99_ms = quantile(this.#latencies_ms, 0.99);
      this.#past.push(this.#current);
      this.#current = { ...EMPTY };
      this.#latencies_ms = [];
    }
  }
}

/** Returns a quantile by nearest rank; infinite without values. */
export function quantile(values: readonly number[], share: number): number {
  return Float64Array.from(values).sort()[Math.ceil(share * values.length) - 1] ?? Infinity;
}

/** Returns the mean of a count. */
export function rateOf(seconds: readonly Second[], name: Count): number {
  return seconds.reduce((sum, second) => sum + second[name], 0) / seconds.length;
}

/** Returns every run of `length` consecutive seconds, or all seconds as one run if there are fewer. */
export function windowsOf(seconds: readonly Second[], length: number): Second[][] {
  return Array.from({ length: Math.max(1, seconds.length - length + 1) }, (_, at) => seconds.slice(at, at + length));
}

/** Whether a second has the confirmed rate and the p99 of the time before the event. */
export function isNormal(second: Second, rate_per_s: number, p99_ms: number): boolean {
  return second.confirmed >= NORMAL_RATE_SHARE * rate_per_s && second.p99_ms <= NORMAL_P99_FACTOR * p99_ms;
}

/** Returns the time from `from_s` to the first lasting run of normal seconds after it; infinite if there is none. */
export function recoverySeconds(
  seconds: readonly Second[],
  from_s: number,
  holds: (second: Second) => boolean,
): number {
  const first = Math.ceil(from_s);
  let run = 0;
  for (const [at, second] of seconds.slice(first).entries()) {
    run = holds(second) ? run + 1 : 0;
    if (run === NORMAL_SECONDS) return first + at + 1 - run - from_s;
  }
  return Infinity;
}

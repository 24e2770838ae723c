/** The exclusive upper bounds of the latency histogram's buckets. */
const BUCKET_BOUNDS_MS = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000];

/** Percentiles use only this many calls from the start of a period, which bounds the memory. */
const SAMPLES_MAX = 1_000_000;

function percent(part: number, whole: number): string {
  return (whole === 0 ? 0 : (100 * part) / whole).toFixed(2);
}

function percentile(sorted: readonly number[], fraction: number): string {
  const index = Math.min(sorted.length - 1, Math.ceil(sorted.length * fraction) - 1);
  return (sorted[Math.max(0, index)] ?? 0).toFixed(2);
}

/**
 * Collects the statistics of one reporting period, and formats them like the producer benchmark of the C++ original,
 * WeChat's PhxQueue.
 */
export class LatencyReport {
  readonly #ret_counts = new Map<number, number>();
  readonly #bucket_counts: number[] = Array.from({ length: BUCKET_BOUNDS_MS.length + 1 }, () => 0);
  #samples_ms: number[] = [];
  #total = 0;
  #latency_ms = 0;
  #sleep_ms = 0;

  /** Records the return code and the latency of one call. */
  record(ret: number, latency_ms: number): void {
    this.#total += 1;
    this.#latency_ms += latency_ms;
    this.#ret_counts.set(ret, (this.#ret_counts.get(ret) ?? 0) + 1);
    const bound = BUCKET_BOUNDS_MS.findIndex((bound_ms) => latency_ms < bound_ms);
    const bucket = bound === -1 ? BUCKET_BOUNDS_MS.length : bound;
    this.#bucket_counts[bucket] = (this.#bucket_counts[bucket] ?? 0) + 1;
    if (this.#samples_ms.length < SAMPLES_MAX) this.#samples_ms.push(latency_ms);
  }

  /** Records the time that a routine (one of the benchmark's concurrent enqueue loops) slept between two calls. */
  recordSleep(sleep_ms: number): void {
    this.#sleep_ms += sleep_ms;
  }

  /** The number of calls in the current period. */
  get total(): number {
    return this.#total;
  }

  /** Returns the report for the current period, and starts a new period. */
  take(period_ms: number, routine_count: number): string {
    const sorted_ms = this.#samples_ms.sort((a, b) => a - b);
    const lines = [
      '-----------------------------------------------------',
      `--\ttotal:\t${this.#total}`,
      `--\ttime(ms):\t${Math.round(period_ms)}`,
      `--\tqps:\t${((this.#total * 1000) / Math.max(1, period_ms)).toFixed(2)}`,
      `--\troutine_sleep:\t${percent(this.#sleep_ms, period_ms * routine_count)}%`,
      '--\tretcode\tcnt\tpercent',
      ...[...this.#ret_counts]
        .sort(([a], [b]) => a - b)
        .map(([ret, count]) => `--\t${ret}\t${count}\t${percent(count, this.#total)}%`),
      '--\tusetime(ms)\tcnt\tpercent',
      ...this.#bucket_counts.map((count, bucket) => {
        const bound_ms = BUCKET_BOUNDS_MS[bucket];
        const name = bound_ms === undefined ? `>= ${BUCKET_BOUNDS_MS.at(-1)}` : `< ${bound_ms}`;
        return `--\t${name}\t${count}\t${percent(count, this.#total)}%`;
      }),
      `--\tavg_usetime(ms):\t${(this.#latency_ms / Math.max(1, this.#total)).toFixed(2)}`,
      `--\tp50/p99/p99.9_usetime(ms):\t${[0.5, 0.99, 0.999].map((each) => percentile(sorted_ms, each)).join('/')}`,
    ];
    this.#reset();
    return lines.join('\n');
  }

  #reset(): void {
    this.#ret_counts.clear();
    this.#bucket_counts.fill(0);
    this.#samples_ms = [];
    this.#total = 0;
    this.#latency_ms = 0;
    this.#sleep_ms = 0;
  }
}

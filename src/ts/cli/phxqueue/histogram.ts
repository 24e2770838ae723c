/** Records latencies in fixed memory, and prints them as quantiles and bars. */
import { createHistogram } from 'node:perf_hooks';

/** The upper bounds of the buckets. They reach beyond the longest run. */
const BOUNDS_MS = [0.1, 1, 10, 100, 1e3, 1e4, 1e5, 1e6].flatMap((decade) => [decade, 2 * decade, 5 * decade]);
const BAR_CHARACTERS_MAX = 40;

/** The distribution of some latencies. The quantiles are null without samples. */
export interface LatencySummary {
  readonly p50_ms: number | null;
  readonly p90_ms: number | null;
  readonly p99_ms: number | null;
  readonly max_ms: number | null;
  /** From the first bucket with a sample to the last. A bucket counts the samples above the previous one's bound. */
  readonly buckets: readonly { readonly up_to_ms: number; readonly count: number }[];
}

/** Collects latencies with a precision of three digits. */
export class Histogram {
  readonly #times_us = createHistogram();
  readonly #buckets = BOUNDS_MS.map((up_to_ms) => ({ up_to_ms, count: 0 }));

  get count(): number {
    return this.#times_us.count;
  }

  record(time_ms: number): void {
    this.#times_us.record(Math.max(1, Math.round(time_ms * 1_000)));
    const bucket = this.#buckets.find(({ up_to_ms }) => time_ms <= up_to_ms);
    if (bucket !== undefined) bucket.count += 1;
  }

  summary(): LatencySummary {
    const at = (percent: number): number | null =>
      this.count === 0 ? null : this.#times_us.percentile(percent) / 1_000;
    const used = this.#buckets.map(({ count }) => count > 0);
    const buckets = this.#buckets.slice(used.indexOf(true), used.lastIndexOf(true) + 1);
    return { p50_ms: at(50), p90_ms: at(90), p99_ms: at(99), max_ms: at(100), buckets };
  }
}

/** Returns one line with a bar for each bucket. A bucket with any sample gets a visible bar. */
export function formatBars({ buckets }: LatencySummary): string[] {
  const counts = buckets.map(({ count }) => count);
  const most = Math.max(...counts);
  const total = counts.reduce((sum, count) => sum + count, 0);
  return buckets.map(({ up_to_ms, count }) => {
    const percent = `${((100 * count) / total).toFixed(1)} %`;
    const bar = '#'.repeat(Math.ceil((BAR_CHARACTERS_MAX * count) / most));
    return `${`<= ${up_to_ms} ms`.padStart(12)} ${percent.padStart(8)}  ${bar}`.trimEnd();
  });
}

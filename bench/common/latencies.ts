import { createHistogram } from 'node:perf_hooks';
import type { Latencies } from './row.js';

/**
 * Times of calls, to a microsecond or four digits, in memory of a fixed size. An array of millions stops the process whenever it grows,
 * and the calls that wait meanwhile would be the p99.
 */
export class LatencyHistogram {
  readonly #times_us = createHistogram({ figures: 4 });

  get count(): number {
    return this.#times_us.count;
  }

  record(time_ms: number): void {
    this.#times_us.record(Math.max(1, Math.round(time_ms * 1_000)));
  }

  /** The quantiles that the storage benchmark tells; NaN without any time. */
  microseconds(): { readonly p50_us: number; readonly p99_us: number } {
    const at = (percent: number): number => (this.count === 0 ? Number.NaN : this.#times_us.percentile(percent));
    return { p50_us: at(50), p99_us: at(99) };
  }

  /** The quantiles that a row tells; null without any time. */
  quantiles(): Latencies {
    const at = (percent: number): number | null =>
      this.count === 0 ? null : this.#times_us.percentile(percent) / 1_000;
    return { p50_ms: at(50), p99_ms: at(99), p999_ms: at(99.9) };
  }
}

/** The quantiles of a short list. */
export function latenciesOf(times_ms: readonly number[]): Latencies {
  const histogram = new LatencyHistogram();
  for (const time_ms of times_ms) histogram.record(time_ms);
  return histogram.quantiles();
}

import { createHistogram } from 'node:perf_hooks';
import type { Latencies } from './row.js';

/**
 * Records latencies in fixed memory, with a precision of one microsecond or four significant digits. An array of
 * millions of samples would pause the process whenever it grew, and those pauses would determine the p99.
 */
export class LatencyHistogram {
  readonly #times_us = createHistogram({ figures: 4 });

  get count(): number {
    return this.#times_us.count;
  }

  record(time_ms: number): void {
    this.#times_us.record(Math.max(1, Math.round(time_ms * 1_000)));
  }

  /** Returns the quantiles for the storage benchmark; NaN without samples. */
  microseconds(): { readonly p50_us: number; readonly p99_us: number } {
    const at = (percent: number): number => (this.count === 0 ? Number.NaN : this.#times_us.percentile(percent));
    return { p50_us: at(50), p99_us: at(99) };
  }

  /** Returns the quantiles for a `Row`; null without samples. */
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

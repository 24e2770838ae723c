/** The schema of a result row, shared by the benchmarks. docs/internals/benchmarks.md describes each key. */
import type { Engine } from './options.js';

/** The latency quantiles of a call; null without samples. */
export interface Latencies {
  readonly p50_ms: number | null;
  readonly p99_ms: number | null;
  readonly p999_ms: number | null;
}

/** The resource usage of the servers and of this process; null where it was not measured. */
export interface Cost {
  readonly store_cpu_s_per_million: number | null;
  /** The same for the main thread of the busiest server. It limits a cluster whose nodes have their own machines. */
  readonly main_thread_s_per_million: number | null;
  readonly client_cpu_s_per_million: number | null;
  readonly store_rss_mib: number | null;
  readonly client_rss_mib: number | null;
  /** The most CPU time that a store spent in one event-loop turn, and in one callback. */
  readonly store_turn_ms: number | null;
  readonly store_callback_ms: number | null;
  /** Write amplification: the bytes that one replica wrote to its log per byte of payload. */
  readonly written_per_payload_byte: number | null;
  /** The share of CPU time that the host of this virtual machine withheld (steal time). */
  readonly stolen_percent: number | null;
}

/** The results of one case of a benchmark. */
export interface Row extends Latencies, Cost {
  /** The name of the benchmark. */
  readonly subject: string;
  readonly engine: Engine;
  /** The name of the workload within the benchmark. */
  readonly case: string;
  /** The product that was measured, if the benchmark compares several. */
  readonly system?: string;
  readonly payload_bytes: number;
  /** Calls in flight; 0 for an open loop. */
  readonly concurrency: number;
  readonly items_per_s: number | null;
  readonly failed: number;
  /** Results that only this case has. The names include units. */
  readonly details?: Readonly<Record<string, number>>;
}

/** The keys of a row that are numbers or null. */
export const METRIC_KEYS = [
  'items_per_s',
  'p50_ms',
  'p99_ms',
  'p999_ms',
  'store_cpu_s_per_million',
  'main_thread_s_per_million',
  'client_cpu_s_per_million',
  'store_rss_mib',
  'client_rss_mib',
  'store_turn_ms',
  'store_callback_ms',
  'written_per_payload_byte',
  'stolen_percent',
] as const satisfies readonly (keyof Row)[];

export const NO_LATENCIES: Latencies = { p50_ms: null, p99_ms: null, p999_ms: null };

export const NO_COST: Cost = {
  store_cpu_s_per_million: null,
  main_thread_s_per_million: null,
  client_cpu_s_per_million: null,
  store_rss_mib: null,
  client_rss_mib: null,
  store_turn_ms: null,
  store_callback_ms: null,
  written_per_payload_byte: null,
  stolen_percent: null,
};

/** Returns the metric or detail of a row that has this name, or null. */
export function metricOf(row: Row, name: string): number | null {
  const key = METRIC_KEYS.find((figure) => figure === name);
  return key === undefined ? (row.details?.[name] ?? null) : row[key];
}

/** A line of a report: one schema for all subjects. docs/benchmarks.md says what each key means. */
import type { Engine } from './options.js';

export interface Latencies {
  readonly p50_ms: number | null;
  readonly p99_ms: number | null;
  readonly p999_ms: number | null;
}

/** What a row cost the servers and this process; null where it cannot be told. */
export interface Cost {
  readonly store_cpu_s_per_million: number | null;
  readonly client_cpu_s_per_million: number | null;
  readonly store_rss_mib: number | null;
  readonly client_rss_mib: number | null;
  readonly store_turn_ms: number | null;
  readonly store_callback_ms: number | null;
  readonly written_per_payload_byte: number | null;
  readonly stolen_percent: number | null;
}

export interface Row extends Latencies, Cost {
  readonly subject: string;
  readonly engine: Engine;
  /** What was done: a subject has one or several cases. */
  readonly case: string;
  readonly payload_bytes: number;
  /** 0: an open load. */
  readonly concurrency: number;
  readonly items_per_s: number | null;
  readonly failed: number;
  /** What only this case tells, by names with units. */
  readonly details?: Readonly<Record<string, number>>;
}

/** The keys of a row that are numbers or null. */
export const FIGURES = [
  'items_per_s',
  'p50_ms',
  'p99_ms',
  'p999_ms',
  'store_cpu_s_per_million',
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
  client_cpu_s_per_million: null,
  store_rss_mib: null,
  client_rss_mib: null,
  store_turn_ms: null,
  store_callback_ms: null,
  written_per_payload_byte: null,
  stolen_percent: null,
};

/** A figure or a detail of a row; null if it has none of this name. */
export function figureOf(row: Row, name: string): number | null {
  const key = FIGURES.find((figure) => figure === name);
  return key === undefined ? (row.details?.[name] ?? null) : row[key];
}

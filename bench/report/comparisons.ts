/** Arranges the rows of the `peers` benchmark for the tables and the chart. */
import { fixed, whole } from '../common/output.js';
import { metricOf, type Row } from '../common/row.js';

/** One figure of each system. PhxQueue comes first. */
export interface Comparison {
  readonly name: string;
  readonly is_lower_better: boolean;
  readonly format: (value: number) => string;
  readonly values: readonly { readonly system: string; readonly value: number }[];
}

const RATE = { is_lower_better: false, format: (value: number) => `${whole(value)}/s` };
const LATENCY = { is_lower_better: true, format: (value: number) => `${fixed(value, 1)} ms` };
const MEMORY = { is_lower_better: true, format: (value: number) => `${whole(value)} MiB` };

/** Returns the rate of each closed loop, the latencies of each open loop, and the memory in the first workload. */
export function comparisonsOf(rows: readonly Row[]): Comparison[] {
  const compared = rows.filter(({ subject, system }) => subject === 'peers' && system !== undefined);
  const valuesOf = (workload: string, key: string): Comparison['values'] =>
    compared
      .filter((row) => row.case === workload)
      .map((row) => ({ system: row.system ?? '', value: metricOf(row, key) ?? Number.NaN }));
  const own = compared.filter(({ system }) => system === compared[0]?.system);
  const speeds = own.flatMap(({ case: name, concurrency }) =>
    concurrency > 0
      ? { name, values: valuesOf(name, 'items_per_s'), ...RATE }
      : ['p50', 'p99'].map((at) => ({ name: `${name}, ${at}`, values: valuesOf(name, `${at}_ms`), ...LATENCY })),
  );
  const memory = own.slice(0, 1).map(({ case: name }) => {
    return { name: `memory of the largest node, ${name}`, values: valuesOf(name, 'store_rss_mib'), ...MEMORY };
  });
  return [...speeds, ...memory];
}

/** Returns the element of `values` that is best. */
export function leaderOf({ values, is_lower_better }: Comparison): Comparison['values'][number] | undefined {
  const measured = values.filter(({ value }) => !Number.isNaN(value));
  return measured.toSorted((one, other) => (is_lower_better ? 1 : -1) * (one.value - other.value))[0];
}

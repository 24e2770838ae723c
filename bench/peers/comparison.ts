/** Reduces the rounds of a workload to one row for each system. */
import type { CallStats } from '../common/calls.js';
import { METRIC_KEYS, NO_COST, NO_LATENCIES, type Row } from '../common/row.js';
import { median, medianRatio } from '../storage/medians.js';

/** The results of one system, by round. */
export interface Rounds {
  readonly system: string;
  readonly stats: readonly CallStats[];
}

/** The fields that the rows of a workload share. */
export type RowLabels = Pick<Row, 'subject' | 'engine' | 'case' | 'payload_bytes' | 'concurrency'>;

/**
 * Returns the medians of each system. The first row also has that system's ratios to the best of the others, each as
 * the median of the ratios within the rounds.
 */
export function compareRounds(labels: RowLabels, own: Rounds, peers: readonly Rounds[]): Row[] {
  const values = ({ stats }: Rounds, key: (typeof METRIC_KEYS)[number]): number[] =>
    stats.flatMap((each) => each[key] ?? []);
  const rowOf = (rounds: Rounds): Row => {
    const medians = METRIC_KEYS.map((key) => [
      key,
      values(rounds, key).length === 0 ? null : median(values(rounds, key)),
    ]);
    const failed = rounds.stats.reduce((sum, each) => sum + each.failed, 0);
    const empty = { ...NO_COST, ...NO_LATENCIES, items_per_s: null };
    return { ...labels, system: rounds.system, failed, ...empty, ...Object.fromEntries(medians) };
  };
  if (peers.length === 0) return [rowOf(own)];
  const ratios = (key: (typeof METRIC_KEYS)[number]) =>
    peers.map((peer) => medianRatio(values(own, key), values(peer, key)));
  const details =
    labels.concurrency === 0
      ? { p50_of_best_peer: Math.max(...ratios('p50_ms')), p99_of_best_peer: Math.max(...ratios('p99_ms')) }
      : { rate_of_best_peer: Math.min(...ratios('items_per_s')) };
  return [{ ...rowOf(own), details }, ...peers.map(rowOf)];
}

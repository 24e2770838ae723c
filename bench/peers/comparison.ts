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

/**
 * Returns the rows of this checkout, of other checkouts and of the peers. All checkouts are compared with the best
 * peer. The ratios of the other checkouts have their own names, so that no goal applies to them.
 */
export function compareCheckouts(
  labels: RowLabels,
  own: Rounds,
  checkouts: readonly Rounds[],
  peers: readonly Rounds[],
): Row[] {
  if (peers.length === 0) return compareRounds(labels, own, checkouts);
  const checkout_rows = checkouts.flatMap((checkout) => compareRounds(labels, checkout, peers).slice(0, 1));
  const renamed = checkout_rows.map(({ details = {}, ...row }) => {
    const ratios = Object.entries(details).map(([key, ratio]) => [`checkout_${key}`, ratio]);
    return { ...row, details: Object.fromEntries(ratios) };
  });
  return compareRounds(labels, own, peers).toSpliced(1, 0, ...renamed);
}

/**
 * Returns a row for each way to run PhxQueue, with its rate relative to `base` under the name `ratio`, and a row for
 * `base`. The rows name no system, which keeps them out of the published comparison with other queues.
 */
export function compareVariants(labels: RowLabels, variants: readonly Rounds[], base: Rounds, ratio: string): Row[] {
  const rows = variants.flatMap((variant) => compareRounds(labels, variant, [base]).slice(0, 1));
  return [...rows, ...compareRounds(labels, base, [])].map(({ system, details, ...row }) => ({
    ...row,
    case: `${row.case}, ${system}`,
    ...(details && { details: { [ratio]: Number(details['rate_of_best_peer']) } }),
  }));
}

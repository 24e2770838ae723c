/** Medians and ratios of rounds. */
import { assert } from '../../src/ts/errors.js';
import { hasMetrics, type Metrics } from './command.js';

/** Returns the median, or NaN for an empty list. */
export function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b);
  const half = (sorted.length - 1) / 2;
  const lower = sorted[Math.floor(half)] ?? Number.NaN;
  const upper = sorted[Math.ceil(half)] ?? Number.NaN;
  return (lower + upper) / 2;
}

/** The median of each metric over the rounds. */
export function medians<K extends string>(rounds: readonly Metrics<K>[], keys: readonly K[]): Metrics<K> {
  const found: Metrics = Object.fromEntries(keys.map((key) => [key, median(rounds.map((round) => round[key]))]));
  assert(hasMetrics(found, keys), 'each metric has its median');
  return found;
}

/** Returns the median of `over[i] / under[i]`. Pairing the rounds cancels out drift in the machine's speed. */
export function medianRatio(over: readonly number[], under: readonly number[]): number {
  return median(over.map((value, round) => value / (under[round] ?? Number.NaN)));
}

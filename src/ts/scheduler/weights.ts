/**
 * Computes consumer weights from their loads. A consumer's weight determines its fraction of the queues. All functions
 * here are pure.
 */
import type { Topic } from '../config/schema.js';

/** The largest factor by which one step changes a weight, so that one outlier cannot move all queues. */
const STEP_MAX = 2;

/** The topic settings that the weights depend on. */
export type WeightSettings = Pick<
  Topic,
  | 'scheduler_use_init_weight'
  | 'scheduler_max_load'
  | 'scheduler_max_mean_load_percent'
  | 'scheduler_max_init_weight_percent'
  | 'scheduler_weight_sticky'
>;

/** The weights and load of one live consumer. */
export interface ConsumerLoad {
  /** The configured weight. */
  readonly initial: number;
  /** The current weight. It is fractional, so that small steps are not lost to rounding. */
  readonly weight: number;
  /** The load measured under the current weight, or null if it is not yet known. */
  readonly load: number | null;
}

/**
 * Returns the new weights of live consumers, in input order. With `scheduler_use_init_weight` these are the configured
 * weights.
 *
 * Otherwise weights change only if a consumer is overloaded: its load exceeds both `scheduler_max_load` and
 * `scheduler_max_mean_load_percent` percent of the mean load. Each consumer far from the mean then moves towards the
 * weight that would give it the mean load, assuming that load is proportional to weight. A `gain` of 1 applies the full
 * correction, and a smaller gain applies part of it. If the weights that would change do so by no more than
 * `scheduler_weight_sticky` on average, all weights are kept, because such a change is not worth moving queues for.
 */
export function weigh(consumers: readonly ConsumerLoad[], settings: WeightSettings, gain = 1): number[] {
  if (settings.scheduler_use_init_weight === 1) return consumers.map(({ initial }) => initial);
  const current = consumers.map(({ weight }) => weight);
  const loads = consumers.map(({ load }) => load).filter((load) => load !== null);
  // Wait for all loads, because a partial mean would be misleading.
  if (loads.length < consumers.length || loads.length === 0) return current;
  const mean = loads.reduce((sum, load) => sum + load, 0) / loads.length;
  const tolerance = Math.max(1, settings.scheduler_max_mean_load_percent / 100);
  if (!loads.some((load) => load > settings.scheduler_max_load && load > mean * tolerance)) return current;
  const wanted = consumers.map((consumer) => towardsMean(consumer, mean, tolerance, settings, gain));
  const changes = wanted.map((weight, i) => Math.abs(weight - (current[i] ?? 0))).filter((change) => change > 0);
  const change = changes.reduce((sum, one) => sum + one, 0);
  return change > changes.length * settings.scheduler_weight_sticky ? wanted : current;
}

/**
 * Returns one consumer's new weight, as a multiple of its current weight, under which its load was measured. The C++
 * original multiplies the configured weight instead. There, a consumer whose load has reached the mean gets its
 * configured weight back, and is overloaded again.
 */
function towardsMean(
  { initial, weight, load }: ConsumerLoad,
  mean: number,
  tolerance: number,
  { scheduler_max_init_weight_percent }: WeightSettings,
  gain: number,
): number {
  const ratio = load === null || load <= 0 ? STEP_MAX : mean / load;
  // A consumer near the mean keeps its queues.
  if (ratio < tolerance && ratio > 1 / tolerance) return weight;
  const step = Math.min(STEP_MAX, Math.max(1 / STEP_MAX, ratio)) ** gain;
  const most = (initial * scheduler_max_init_weight_percent) / 100;
  const least = Math.min(1, initial);
  return Math.max(least, Math.min(most, weight * step));
}

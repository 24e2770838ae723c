/** Computes consumer weights from their loads. All functions here are pure. */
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
 * Otherwise weights change only if a consumer is overloaded: above `scheduler_max_load` and far above the mean. Each
 * consumer far from the mean then moves towards the weight that would give it the mean load, assuming that load is
 * proportional to weight. A `gain` of 1 takes the full step. A change that averages no more than
 * `scheduler_weight_sticky` is skipped, because it is not worth moving queues for.
 */
export function weigh(consumers: readonly ConsumerLoad[], settings: WeightSettings, gain = 1): number[] {
  if (settings.scheduler_use_init_weight === 1) return consumers.map(({ initial }) => initial);
  const now = consumers.map(({ weight }) => weight);
  const loads = consumers.map(({ load }) => load).filter((load) => load !== null);
  // Wait for all loads, because a partial mean would be misleading.
  if (loads.length < consumers.length || loads.length === 0) return now;
  const mean = loads.reduce((sum, load) => sum + load, 0) / loads.length;
  const tolerance = Math.max(1, settings.scheduler_max_mean_load_percent / 100);
  if (!loads.some((load) => load > settings.scheduler_max_load && load > mean * tolerance)) return now;
  const wanted = consumers.map((consumer) => towardsMean(consumer, mean, tolerance, settings, gain));
  const changes = wanted.map((weight, i) => Math.abs(weight - (now[i] ?? 0))).filter((change) => change > 0);
  const change = changes.reduce((sum, one) => sum + one, 0);
  return change > changes.length * settings.scheduler_weight_sticky ? wanted : now;
}

/**
 * Scales the weight under which the load was measured. The C++ original scales the configured weight, which returns a
 * balanced consumer to the weight that overloaded it.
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

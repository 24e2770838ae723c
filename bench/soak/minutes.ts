/** Computes how the samples of a soak drift over time. */

/** The samples of one interval: a minute, or a thirtieth of a run that is shorter than 30 minutes. */
export interface Minute {
  readonly items_per_s: number;
  /** For each store, its lowest resident memory and its lowest number of open files in the interval. */
  readonly rss_mib: readonly number[];
  readonly fds: readonly number[];
  /** The maximum size of each store's data folder. */
  readonly disk_mib: readonly number[];
  /** The median duration of a fixed CPU workload, which shows the speed of the machine itself. */
  readonly yardstick_us: number;
}

/** This first share of a run is ignored, because memory and disk use are still growing to their steady state. */
const IGNORED_SHARE = 1 / 3;

/** The drift in the last two thirds of a soak. 0 means flat. */
export type Drift = Readonly<
  Record<'rate_spread_percent' | 'rss_slope_percent' | 'fds_growth_percent' | 'disk_growth_percent', number>
>;

/** Computes the drift. Each growth value is that of the store that grew most. */
export function driftOf(minutes: readonly Minute[]): Drift {
  const settled = minutes.slice(Math.floor(minutes.length * IGNORED_SHARE));
  const rates = settled.map(({ items_per_s }) => items_per_s);
  const mean = meanOf(rates);
  const most = (key: 'rss_mib' | 'fds' | 'disk_mib'): number => {
    const stores = settled[0]?.[key].map((_, store) => settled.map((minute) => minute[key][store] ?? 0)) ?? [];
    return Math.max(...stores.map(growthPercent));
  };
  return {
    rate_spread_percent: (100 * Math.max(...rates.map((rate) => Math.abs(rate - mean)))) / mean,
    rss_slope_percent: most('rss_mib'),
    fds_growth_percent: most('fds'),
    disk_growth_percent: most('disk_mib'),
  };
}

/** Returns the rise of the regression line from the first value to the last, in percent of the mean. */
export function growthPercent(values: readonly number[]): number {
  const mean = meanOf(values);
  const middle = (values.length - 1) / 2;
  const over = values.reduce((sum, value, at) => sum + (at - middle) * (value - mean), 0);
  const under = values.reduce((sum, _, at) => sum + (at - middle) ** 2, 0);
  return under === 0 || mean === 0 ? 0 : (100 * (over / under) * (values.length - 1)) / mean;
}

function meanOf(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length;
}

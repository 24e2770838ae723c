/** Finds the cluster id that another follower has given to the same deployment from files. */
import type { Mark } from '../mark.js';
import { listSeries, listSeriesNames } from '../series/listing.js';
import { LogEnds } from '../series/log_ends.js';
import type { Attempts } from './attempts.js';
import { mayBeOf } from './cluster_id.js';
import type { FollowOptions } from './context.js';
import { lastPoint, type ResumePoint } from './resume_point.js';

/** A follower compares the log with this many of the newest cluster ids. */
const CLUSTERS_MAX = 3;

type Options = FollowOptions & { readonly attempts: Attempts };

/**
 * Resolves to the cluster id of an older series whose last point the log continues, or to null. Only the newest series of
 * each id counts, because a deployment that has lost its data may still continue an earlier point.
 */
export async function findClusterId(
  options: Options,
  own_series: string,
  first: Mark,
  signal: AbortSignal,
): Promise<string | null> {
  const { destination, recipients, attempts } = options;
  const names = await attempts.repeat('destination', signal, () => listSeriesNames(destination, signal));
  const older = names.filter((name) => name.id < own_series && mayBeOf(first, name));
  const newest = new Map(older.map((name) => [name.cluster, name]));
  for (const name of [...newest.values()].slice(-CLUSTERS_MAX)) {
    const series = await attempts.repeat('destination', signal, () => listSeries(destination, name, signal));
    const point = lastPoint(series, first, recipients);
    if (point !== null && (await logContinues(options, point, signal))) return name.cluster;
  }
  return null;
}

async function logContinues({ cluster, attempts }: Options, point: ResumePoint, signal: AbortSignal): Promise<boolean> {
  const ends = new LogEnds(point);
  const now = await attempts.repeat('cluster', signal, () => cluster.mark({}, signal));
  if (!ends.hasStoresOf(now)) return false;
  for (let ranges = ends.rangesThrough(now); ranges.length > 0; ranges = ends.rangesThrough(now)) {
    const replies = await attempts.repeat('cluster', signal, () => cluster.values(ranges, signal));
    for (const [index, { id, group }] of ranges.slice(0, Math.max(1, replies.length)).entries()) {
      const values = replies[index];
      if (!values?.length) return false;
      ends.append({ id, group, values });
    }
  }
  return ends.isAt(now);
}

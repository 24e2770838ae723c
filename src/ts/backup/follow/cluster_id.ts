/** Decides which cluster a series belongs to. Pruning and restores let series of one cluster stand in for each other. */
import { randomBytes } from 'node:crypto';
import { replicaSetOf } from '../../protocol/cluster_map.js';
import type { Mark } from '../mark.js';
import { FROM_FILES, type SeriesName } from '../series/names.js';
import { CONTINUING_LEVEL_MIN } from './resume_point.js';

/**
 * Returns the cluster id for a series that continues no other. A deployment from files has no id, and keeps its names
 * when it loses its data. It therefore gets a new id, which later series inherit only if they have the same log.
 */
export function newClusterIdOf(mark: Mark): string {
  // Below that level, every restart of a follower would begin another cluster.
  const suffix = mark.level < CONTINUING_LEVEL_MIN ? '' : randomBytes(4).toString('hex');
  return serveIdOf(mark) ?? FROM_FILES + suffix;
}

/** Whether a series may be of the cluster that has given a mark. */
export function mayBeOf(mark: Mark, { cluster }: SeriesName): boolean {
  const id = serveIdOf(mark);
  return id === null ? cluster.startsWith(FROM_FILES) : cluster === id;
}

/** Returns the id of a `phxqueue serve` cluster, and null for a deployment from files. */
export function serveIdOf({ groups }: Mark): string | null {
  const [, name] = /^serve\/(.+)$/.exec(groups[0]?.cluster ?? '') ?? [];
  const id = name === undefined ? '' : replicaSetOf({ cluster: name }).cluster;
  return /^[0-9a-z]+$/.test(id) ? id : null;
}

/** A deployment of a benchmark: on loopback, in a folder for temporary files that is gone afterwards. */
import { LocalCluster, type LocalClusterOptions } from '../../harness/local_cluster.js';
import { withCleanup, withFolder } from './cleanup.js';
import { WATCH_TURNS } from './turns.js';
import type { WatchedServer } from './usage.js';

export interface Shape extends Omit<LocalClusterOptions, 'folder'> {
  /** Whether the stores write down the turns of their event loops, which wakes them all the time. */
  readonly watched?: boolean;
}

/** Leaders stay who they are: one that has just taken over is slow, and would be all that a row tells. */
const NOBODY_MOVES = {
  store_adjust_master_rate_time_interval_s: 3_600,
  lock_adjust_master_rate_time_interval_s: 3_600,
};

/** Three stores, which run, or the lock servers that `shape` asks for, which run alone; its consumers do not. */
export function withCluster<T>(
  { watched = false, ...shape }: Shape,
  use: (cluster: LocalCluster) => Promise<T>,
): Promise<T> {
  const node_args = [...(watched ? WATCH_TURNS : []), ...(shape.node_args ?? [])];
  // Of several groups each replica is to lead some.
  const topic = { ...((shape.groups ?? 1) === 1 ? NOBODY_MOVES : {}), ...shape.topic };
  return withFolder(async (folder) => {
    const cluster = await LocalCluster.prepare({ consumers: 0, ...shape, topic, node_args, folder });
    return withCleanup(
      () => cluster.stop(),
      async () => {
        const locks = cluster.locks.length > 0;
        for (const server of locks ? cluster.locks : cluster.stores) server.start();
        await cluster.ready();
        await (locks ? cluster.lockMaster() : cluster.master());
        return use(cluster);
      },
    );
  });
}

const WRITTEN = 'phxqueue_log_written_bytes';

export function watchedStores(cluster: LocalCluster): WatchedServer[] {
  return cluster.stores.map(({ pid }, store) => ({ pid, writtenBytes: () => cluster.metric(store, WRITTEN) }));
}

export function watchedLocks(cluster: LocalCluster): WatchedServer[] {
  return cluster.locks.map(({ pid }, lock) => ({ pid, writtenBytes: () => cluster.lockMetric(lock, WRITTEN) }));
}

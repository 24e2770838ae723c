/** Observes the replication progress of a store. */
import type { LocalCluster } from '../../harness/local_cluster.js';
import { until } from './until.js';

/** Waits until the store has caught up with the master in each Paxos group, checking the groups in sequence. */
export async function caughtUp(cluster: LocalCluster, store: number, groups: number): Promise<void> {
  for (let group = 0; group < groups; group += 1) {
    const master = await cluster.master(group);
    await until(async () => {
      const goal = await applied(cluster, master, group);
      const reached = await applied(cluster, store, group);
      return goal !== null && reached !== null && reached >= goal ? true : null;
    });
  }
}

/** The last instance that the store has applied; null if it does not answer. */
export function applied(cluster: LocalCluster, store: number, group = 0): Promise<number | null> {
  return cluster.metric(store, `phxqueue_paxos_applied_instance{group="${group}"}`);
}

/** The metrics that say where a node is in its cluster. */
import { Gauge, type Registry } from 'prom-client';
import type { StoreList } from '../protocol/store_list.js';

/** Registers the metrics of a node's store and site, and of the stores that it knows. */
export function clusterMetrics(
  registry: Registry,
  { store_id, site }: { readonly store_id: number; readonly site: string },
  storeList: () => StoreList,
): void {
  new Gauge({
    name: 'phxqueue_node_info',
    help: "Always 1. The labels are the node's store and site, for joins with its other metrics.",
    labelNames: ['store_id', 'site'],
    registers: [registry],
  }).set({ store_id, site }, 1);
  new Gauge({
    name: 'phxqueue_cluster_store_weight',
    help: 'The weight of each store that the node knows. The state is `added` or `active`.',
    labelNames: ['store_id', 'state'],
    registers: [registry],
    collect() {
      this.reset();
      for (const { id, state, weight } of storeList().stores) this.set({ store_id: id, state }, weight);
    },
  });
}

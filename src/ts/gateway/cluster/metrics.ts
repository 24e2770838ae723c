import { Gauge, type Registry } from 'prom-client';
import type { ClusterJson } from './schemas.js';

/** Registers the metric that comes from the cluster's status. */
export function statusMetrics(registry: Registry, readStatus: () => Promise<ClusterJson>): void {
  new Gauge({
    name: 'phxqueue_cluster_unusable_queues',
    help: 'Queues with a partition that does not serve or is in a failed store, as of the previous scrape; absent if unknown',
    registers: [registry],
    collect() {
      // The status waits for nodes that are down, which a scrape must not do.
      readStatus().then(
        ({ unusable_queues: { count } }) => (count === null ? this.remove() : this.set(count)),
        () => undefined,
      );
    },
  });
}

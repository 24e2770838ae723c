import type { Client } from '../../store_client/operator/replica_call.js';
import type { StoreTarget } from '../../store_client/operator/status.js';
import type { Topology } from '../../store_client/queues/connection/connection.js';

/** How long a replica may take to report its status or its counts before it counts as unreachable. */
export const REPORT_TIMEOUT_MS = 2_000;

/** The stores that a gateway serves, and a client for their replicas. */
export interface Stores {
  readonly client: Client;
  readonly topology: () => Topology;
}

/** Lists the current stores. */
export function storeTargets({ client, topology }: Stores): StoreTarget[] {
  const { topic_id, stores } = topology();
  return stores.map(({ store_id, addrs }) => ({ client, ids: { topic_id, store_id }, addresses: addrs }));
}

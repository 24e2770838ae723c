/** Reads the stores of a `phxqueue serve` cluster, and turns its map into the topology that clients use. */
import { addressesOf, type ClusterMap, memberListOf } from '../../protocol/cluster_map.js';
import { SERVE_IDS } from '../../protocol/member_list.js';
import type { Addr } from '../../protocol/messages.js';
import { CATALOG_STORE, type CurrentStores, removedStores, type StoresReply } from '../../protocol/store_list.js';
import type { RpcAddress, RpcClient } from '../../rpc/client/client.js';
import type { Topology } from '../queues/connection/connection.js';
import { callJson, rpcAddressOf } from './member_list.js';

/**
 * Returns the active stores, each with the nodes that have started. `local` is the socket of a single node, whose
 * member list has no address.
 */
export function topologyOfMap(map: ClusterMap, local?: RpcAddress): Topology {
  const active = map.store_list.stores.filter(({ state }) => state === 'active');
  const stores = active.map(({ id, weight }) => {
    const started = (memberListOf(map, id)?.members ?? []).filter(({ state }) => state !== 'added');
    const addresses = started.flatMap(({ address }) => (address === '' ? (local ?? []) : rpcAddressOf(address)));
    return { store_id: id, addrs: addresses.map(peerAddr), scale: weight };
  });
  const removed_stores = removedStores(map.store_list);
  const catalog_replica_set = memberListOf(map, CATALOG_STORE)?.cluster;
  return { topic_id: SERVE_IDS.topic_id, stores, catalog_store: CATALOG_STORE, catalog_replica_set, removed_stores };
}

/** Returns the topology of a process that knows nothing but some addresses, which it takes for the first store. */
export function topologyOfNodes(addresses: readonly RpcAddress[]): Topology {
  const stores = [{ store_id: CATALOG_STORE, addrs: addresses.map(peerAddr), scale: 1 }];
  return { topic_id: SERVE_IDS.topic_id, stores, catalog_store: CATALOG_STORE, removed_stores: [] };
}

/** Returns the addresses at which the first store's nodes can be asked for the store list. */
export function catalogNodesOf(map: ClusterMap): RpcAddress[] {
  return addressesOf(map, CATALOG_STORE).map(rpcAddressOf);
}

/** Asks the first store's nodes for the current store list. Resolves to null unless the catalog's master answers. */
export function readStores(
  rpc: Pick<RpcClient, 'call'>,
  addresses: readonly RpcAddress[],
  timeout_ms: number,
): Promise<CurrentStores | null> {
  return new Promise((resolve, reject) => {
    const calls = addresses.map(async (address) => {
      const reply = await callJson<StoresReply>(rpc, address, 'ChangeStores', { action: 'read' }, timeout_ms);
      if (reply !== null && 'store_list' in reply) resolve(reply);
    });
    Promise.all(calls).then(() => resolve(null), reject);
  });
}

/** The peer port carries both RPC and Paxos. */
function peerAddr({ ip, port }: RpcAddress): Addr {
  return { ip, port, paxos_port: port };
}

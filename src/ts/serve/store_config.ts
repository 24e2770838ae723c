/** Describes the store of a node: its identity, its ports, and the settings that follow the lists of its cluster. */
import type { Identity } from '../paxos/bootstrap/identity.js';
import { type ClusterMap, replicaSetOf } from '../protocol/cluster_map.js';
import type { ListedMember, MemberList } from '../protocol/member_list.js';
import { findListedStore } from '../protocol/store_list.js';
import type { ReplicaSettings } from '../replica/settings.js';
import type { RpcAddress } from '../rpc/client/client.js';
import { RPC_LIMITS_DEFAULT } from '../rpc/limits.js';
import { DEFAULT_TUNING, type StoreSettings } from '../store/host/config/settings.js';
import { topologyOfMap } from '../store_client/operator/cluster_map.js';
import { rpcAddressOf } from '../store_client/operator/member_list.js';
import type { LocalCatalog } from '../store_client/queues/catalog/catalog_outage.js';
import type { NodeSettings } from './options.js';

/** The number of Paxos groups. It is part of a data folder's identity, and so can never change. */
export const GROUPS = 16;
/** The name of a cluster's only topic, which the status page shows. */
export const TOPIC_NAME = 'phxqueue';

/** Returns the identity of a member's data folder. */
export function identityOf({ cluster }: MemberList, { replica }: ListedMember): Identity {
  return { cluster: `serve/${cluster}`, replica, groups: GROUPS };
}

/** Returns the ports and the storage of a store with the address `own`. */
export function replicaSettings(settings: NodeSettings, list: MemberList, own: RpcAddress): ReplicaSettings {
  return {
    server: {
      bind_ip: own.ip,
      port: own.port,
      listen_ip: settings.peer_listen?.host ?? own.ip,
      tls: settings.tls,
      connections_max: RPC_LIMITS_DEFAULT.connections_max,
      requests_max: RPC_LIMITS_DEFAULT.requests_max,
      socket_timeout_ms: RPC_LIMITS_DEFAULT.idle_timeout_ms,
    },
    // The gateway serves the store's metrics and health checks.
    admin: null,
    data_dir: settings.data,
    paxos_port: own.port,
    engine: settings.engine,
    // With fewer than three voters, the others are no majority that could admit this node again.
    set_aside_damage: list.members.filter(({ state }) => state === 'member').length > 2,
    unsafe_no_sync: false,
  };
}

/** What a node currently knows about its cluster. */
export interface ClusterView {
  /** The newest member list that names the node. */
  readonly list: MemberList;
  readonly map: ClusterMap;
  /** The sites of the nodes of its store, by address. */
  readonly sites: ReadonlyMap<string, string>;
  /** The stores that are down or full, and get no new queues. */
  readonly avoided_stores: readonly number[];
  readonly local_catalog?: LocalCatalog | undefined;
}

/**
 * Returns the current settings of a node's store. `own` is the address of that store, which is a Unix socket if the
 * node has no peer address.
 */
export function storeSettings(view: ClusterView, own: RpcAddress, history_bytes?: number): StoreSettings {
  const { list, map, avoided_stores, local_catalog } = view;
  const { store_id } = replicaSetOf(list);
  const { preferred_site = '' } = findListedStore(map.store_list, store_id) ?? {};
  const members = list.members.map(({ replica, address }) => {
    const { ip, port } = address === '' ? own : rpcAddressOf(address);
    return { id: replica, host: ip, port, paxos_port: port, site: '' };
  });
  const addrs = members.map(({ host, port }) => ({ ip: host, port, paxos_port: port }));
  const { stores, catalog_store, removed_stores } = topologyOfMap(map, own);
  const others = stores
    .filter((store) => store.store_id !== store_id)
    // Placement reads the weights from the replicated list, and only avoids the stores with the scale 0.
    .map((store) => ({ ...store, scale: avoided_stores.includes(store.store_id) ? 0 : 1 }));
  return {
    members,
    is_listed: true,
    preferred_site,
    leaders: leadersOf(view, preferred_site),
    topology: { stores: [{ store_id, addrs, scale: 1 }, ...others], catalog_store, removed_stores, local_catalog },
    tuning: { ...DEFAULT_TUNING, history_bytes_max: history_bytes ?? DEFAULT_TUNING.history_bytes_max },
  };
}

/** The voters at the preferred site, or all voters if that site has none. */
function leadersOf({ list, sites }: ClusterView, preferred_site: string): number[] {
  const voters = list.members.filter(({ state }) => state === 'member');
  const preferred = voters.filter(({ address }) => sites.get(address) === preferred_site);
  return (preferred.length > 0 ? preferred : voters).map(({ replica }) => replica);
}

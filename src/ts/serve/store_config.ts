/** Builds in memory the configuration that a store otherwise reads from files. */
import { SILENT_REPORTER } from '../config/report.js';
import { type StoreConfig, TOPIC_CONFIG } from '../config/schema.js';
import type { StoreConf } from '../config/server/server_conf.js';
import { TopicConfig, type TopicFiles } from '../config/topic.js';
import type { ConfigState } from '../config/watch.js';
import type { Identity } from '../paxos/bootstrap/identity.js';
import type { Replica } from '../paxos/replicated_log.js';
import { type ClusterMap, replicaSetOf } from '../protocol/cluster_map.js';
import { type ListedMember, type MemberList, SERVE_IDS } from '../protocol/member_list.js';
import { findListedStore } from '../protocol/store_list.js';
import type { RpcAddress } from '../rpc/client/client.js';
import { RPC_LIMITS_DEFAULT } from '../rpc/limits.js';
import type { ConfigSource } from '../store/host/config/configuration.js';
import { topologyOfMap } from '../store_client/operator/cluster_map.js';
import { rpcAddressOf } from '../store_client/operator/member_list.js';
import type { LocalCatalog } from '../store_client/queues/catalog/catalog_outage.js';
import type { Topology } from '../store_client/queues/connection/connection.js';
import type { NodeSettings } from './options.js';

/** The number of Paxos groups. It is part of a data folder's identity, and so can never change. */
export const GROUPS = 16;
const TOPIC_NAME = 'phxqueue';

/** Returns the identity of a member's data folder. */
export function identityOf({ cluster }: MemberList, { replica }: ListedMember): Identity {
  return { cluster: `serve/${cluster}`, replica, groups: GROUPS };
}

/** Returns the server settings of a store with the address `own`. */
export function storeConf(settings: NodeSettings, list: MemberList, own: RpcAddress): StoreConf {
  return {
    file: 'phxqueue serve',
    topic: TOPIC_NAME,
    global_config_path: '',
    server: {
      bind_ip: own.ip,
      port: own.port,
      listen_ip: settings.peer_listen?.host ?? own.ip,
      tls: settings.tls,
      package_name: '',
      connections_max: RPC_LIMITS_DEFAULT.connections_max,
      requests_max: RPC_LIMITS_DEFAULT.requests_max,
      socket_timeout_ms: RPC_LIMITS_DEFAULT.idle_timeout_ms,
    },
    // The store logs through the node's logger, and the gateway serves its metrics and health checks.
    log: { dir: '', level: 0, json: false, file_bytes_max: 0, files_max: 0 },
    admin: null,
    data_dir: settings.data,
    paxos_port: own.port,
    groups: GROUPS,
    engine: settings.engine,
    // With fewer than three voters, the others are no majority that could admit this node again.
    set_aside_damage: list.members.filter(({ state }) => state === 'member').length > 2,
    unsafe_no_sync: false,
  };
}

/** Returns the only topic of a node, which has the default settings apart from the limit on history. */
export function topicConfig(history_bytes?: number): TopicConfig {
  const at = { file: 'phxqueue serve', key: '' };
  const file = TOPIC_CONFIG.read({ topic: { topic_id: SERVE_IDS.topic_id } }, { report: SILENT_REPORTER, ...at });
  // The reader of configuration files accepts only sizes below 2 GiB.
  const topic = { ...file.topic, store_hold_bytes: history_bytes ?? file.topic.store_hold_bytes };
  return new TopicConfig({ ...file, topic }, at, SILENT_REPORTER);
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

/** A store's configuration that follows the lists of its cluster: one topic without pubs, and the active stores. */
export class ListedConfig implements ConfigSource {
  readonly is_listed = true;
  readonly state: ConfigState = { loaded_at_ms: Date.now(), reloads: 0, reload_failures: 0, refused: null };
  readonly #topic: TopicConfig;
  readonly #view: () => ClusterView;
  readonly #own: RpcAddress;

  /** `own` is the address of this node's store, which is a Unix socket if the node has no peer address. */
  constructor(view: () => ClusterView, own: RpcAddress, history_bytes?: number) {
    this.#topic = topicConfig(history_bytes);
    this.#view = view;
    this.#own = own;
  }

  get replicas(): readonly Replica[] {
    return this.#view().list.members.map(({ replica, address }) => {
      const { ip, port } = address === '' ? this.#own : rpcAddressOf(address);
      return { id: replica, host: ip, paxos_port: port };
    });
  }

  /** The voters at the preferred site, or all voters if that site has none. */
  get leaders(): readonly number[] {
    const { list, sites } = this.#view();
    const { preferred_site } = this.set;
    const voters = list.members.filter(({ state }) => state === 'member');
    const preferred = voters.filter(({ address }) => sites.get(address) === preferred_site);
    return (preferred.length > 0 ? preferred : voters).map(({ replica }) => replica);
  }

  get set(): StoreConfig {
    const { list, map } = this.#view();
    const { store_id } = replicaSetOf(list);
    const addrs = this.replicas.map(({ host, paxos_port }) => ({ ip: host, port: paxos_port, paxos_port, site: '' }));
    const { preferred_site = '' } = findListedStore(map.store_list, store_id) ?? {};
    return { store_id, addrs, scale: 1, pub_ids: [], preferred_site };
  }

  get topology(): Topology {
    const { map, local_catalog } = this.#view();
    return { local_catalog, ...topologyOfMap(map, this.#own) };
  }

  get files(): TopicFiles {
    const info = {
      topic_id: SERVE_IDS.topic_id,
      topic_name: TOPIC_NAME,
      topic_config_path: '',
      consumer_config_path: '',
      store_config_path: '',
      scheduler_config_path: '',
      lock_config_path: '',
    };
    const { set } = this;
    const { avoided_stores } = this.#view();
    const others = this.topology.stores
      .filter(({ store_id }) => store_id !== set.store_id)
      .map(({ store_id, addrs }) => ({
        store_id,
        addrs: addrs.map((addr) => ({ ...addr, site: '' })),
        // Placement reads the weights from the replicated list, and only avoids the stores with the scale 0.
        scale: avoided_stores.includes(store_id) ? 0 : 1,
        pub_ids: [],
        preferred_site: '',
      }));
    return { info, topic: this.#topic, stores: [set, ...others], consumers: [], scheduler: { addrs: [] }, locks: [] };
  }

  close(): void {}
}

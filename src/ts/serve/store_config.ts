/** Builds in memory the configuration that a store otherwise reads from files. */
import { SILENT_REPORTER } from '../config/report.js';
import { type StoreConfig, TOPIC_CONFIG } from '../config/schema.js';
import type { StoreConf } from '../config/server/server_conf.js';
import { TopicConfig, type TopicFiles } from '../config/topic.js';
import type { ConfigState } from '../config/watch.js';
import type { Identity } from '../paxos/bootstrap/identity.js';
import type { Replica } from '../paxos/replicated_log.js';
import { type ListedMember, type MemberList, SERVE_IDS } from '../protocol/member_list.js';
import type { RpcAddress } from '../rpc/client/client.js';
import { RPC_LIMITS_DEFAULT } from '../rpc/limits.js';
import type { ConfigSource } from '../store/config/configuration.js';
import { rpcAddressOf } from '../store_client/operator/member_list.js';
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

/** A store's configuration that follows a member list: one topic without pubs, and one store. */
export class ListedConfig implements ConfigSource {
  readonly is_listed = true;
  readonly state: ConfigState = { loaded_at_ms: Date.now(), reloads: 0, reload_failures: 0, refused: null };
  readonly #topic: TopicConfig;
  readonly #list: () => MemberList;
  readonly #own: RpcAddress;

  /** `own` is the address of this node's store, which is a Unix socket if the node has no peer address. */
  constructor(list: () => MemberList, own: RpcAddress) {
    const at = { file: 'phxqueue serve', key: '' };
    const file = TOPIC_CONFIG.read({ topic: { topic_id: SERVE_IDS.topic_id } }, { report: SILENT_REPORTER, ...at });
    this.#topic = new TopicConfig(file, at, SILENT_REPORTER);
    this.#list = list;
    this.#own = own;
  }

  get replicas(): readonly Replica[] {
    return this.#list().members.map(({ replica, address }) => {
      const { ip, port } = address === '' ? this.#own : rpcAddressOf(address);
      return { id: replica, host: ip, paxos_port: port };
    });
  }

  get leaders(): readonly number[] {
    return this.#list().members.flatMap(({ replica, state }) => (state === 'member' ? [replica] : []));
  }

  get set(): StoreConfig {
    const addrs = this.replicas.map(({ host, paxos_port }) => ({ ip: host, port: paxos_port, paxos_port, site: '' }));
    return { store_id: SERVE_IDS.store_id, addrs, scale: 100, pub_ids: [], preferred_site: '' };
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
    return { info, topic: this.#topic, stores: [this.set], consumers: [], scheduler: { addrs: [] }, locks: [] };
  }

  close(): void {}
}

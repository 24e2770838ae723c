/**
 * Determines a store server's store id and replica number. It takes the address from the server's configuration file
 * and looks it up among the stores that the global configuration lists.
 */

import { formatAddress } from '../../../common/net/address.js';
import { type GlobalConfig, loadGlobalConfig, type TopicFiles } from '../../../config/global_config.js';
import { configError } from '../../../config/report.js';
import { findStore, ownStore } from '../../../config/server/own_address.js';
import type { StoreConf } from '../../../config/server/server_conf.js';
import type { Identity } from '../../../paxos/bootstrap/identity.js';
import type { Replica } from '../../../paxos/replicated_log.js';
import { replicasOf } from '../../../replica/configuration.js';

/** A replica's identity and peers, with the configuration that they came from. */
export interface ResolvedReplica {
  readonly global: GlobalConfig;
  readonly files: TopicFiles;
  readonly store_id: number;
  readonly identity: Identity;
  readonly replicas: readonly Replica[];
}

/**
 * Loads the global configuration and finds this replica in it. Throws PhxError CONFIG if a file is invalid or does not
 * list the replica's address. Passes each configuration warning to `onWarning`.
 */
export function resolveReplica(conf: StoreConf, onWarning: (line: string) => void): ResolvedReplica {
  const { server, paxos_port, file, groups } = conf;
  const global = loadGlobalConfig(conf.global_config_path, { onWarning });
  const files = topicOf(conf, global);
  const { store, index } = ownStore(files, { ip: server.bind_ip, port: server.port, paxos_port }, file);
  return {
    global,
    files,
    store_id: store.store_id,
    identity: { cluster: `${files.info.topic_name}/store/${store.store_id}`, replica: index + 1, groups },
    replicas: replicasOf(store),
  };
}

/** Returns the topic that the server's file names, or else the topic that has a store at the server's address. */
function topicOf({ topic, server, file }: StoreConf, global: GlobalConfig): TopicFiles {
  const at = { file, key: 'Store.Topic' };
  if (topic !== '') return global.requireTopic(topic, at);
  const found = global.topics.find((files) => findStore(files, server.bind_ip, server.port) !== null);
  if (found !== undefined) return found;
  const problem = `is empty, and no topic of ${global.file} has a store at ${formatAddress(server.bind_ip, server.port)}`;
  throw configError(at, problem, 'name the topic, or list the address in its store file');
}

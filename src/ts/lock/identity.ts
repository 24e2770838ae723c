/** Which replica of which lock a server is, by its own file and the global configuration. */
import { type GlobalConfig, loadGlobalConfig, type TopicFiles } from '../config/global_config.js';
import { ownLock } from '../config/server/own_address.js';
import type { LockConf } from '../config/server/server_conf.js';
import type { Identity } from '../paxos/bootstrap/identity.js';
import type { Replica } from '../paxos/replicated_log.js';
import { replicasOf } from '../replica/configuration.js';

/** The place of a replica. */
export interface LockPlace {
  readonly global: GlobalConfig;
  readonly files: TopicFiles;
  readonly lock_id: number;
  readonly identity: Identity;
  readonly replicas: readonly Replica[];
}

/**
 * Loads the global configuration and finds the replica in it. Throws PhxError CONFIG if a file is wrong or does not list
 * the address; `onWarning` gets what is only odd, line by line.
 */
export function findPlace(conf: LockConf, onWarning: (line: string) => void): LockPlace {
  const { server, paxos_port, file, groups, topic } = conf;
  const global = loadGlobalConfig(conf.global_config_path, { onWarning });
  const files = global.requireTopic(topic, { file, key: 'Lock.Topic' });
  const { lock, index } = ownLock(files, { ip: server.bind_ip, port: server.port, paxos_port }, file);
  return {
    global,
    files,
    lock_id: lock.lock_id,
    identity: { cluster: `${files.info.topic_name}/lock/${lock.lock_id}`, replica: index + 1, groups },
    replicas: replicasOf(lock),
  };
}

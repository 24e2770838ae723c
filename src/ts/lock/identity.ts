/**
 * Determines a lock server's `lock_id`, which identifies its set of replicas, and its replica number in that set. Both
 * follow from the server's .conf file and the global configuration.
 */
import { type GlobalConfig, loadGlobalConfig, type TopicFiles } from '../config/global_config.js';
import { ownLock } from '../config/server/own_address.js';
import type { LockConf } from '../config/server/server_conf.js';
import type { Identity } from '../paxos/bootstrap/identity.js';
import type { Replica } from '../paxos/replicated_log.js';
import { replicasOf } from '../replica/configuration.js';

/** A lock server's identity and peers, with the configuration that they were read from. */
export interface LockIdentity {
  readonly global: GlobalConfig;
  readonly files: TopicFiles;
  readonly lock_id: number;
  readonly identity: Identity;
  readonly replicas: readonly Replica[];
}

/**
 * Loads the global configuration and finds this replica in it. Throws PhxError CONFIG if a file is invalid or does not
 * list the replica's address. `onWarning` receives each non-fatal problem.
 */
export function findIdentity(conf: LockConf, onWarning: (line: string) => void): LockIdentity {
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

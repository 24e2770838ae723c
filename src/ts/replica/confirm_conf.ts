/**
 * Decides two settings of a server file that can be checked only over the network: the number of Paxos groups and the
 * admin port. Release 0.1.0 skipped indented lines and names in another letter case. A file that worked with that
 * release must keep working after an upgrade, even if a skipped line holds an unusable value.
 */

import type { Logger } from '../common/diagnostics/logger.js';
import { dial } from '../common/net/dial.js';
import type { TlsSettings } from '../common/net/tls_settings.js';
import { problemLine } from '../config/report.js';
import { withoutUnavailableAdminPort } from '../config/server/optional_admin.js';
import type { ReplicaConf } from '../config/server/server_conf.js';
import { plainLine } from '../config/syntax/ini.js';
import type { Identity } from '../paxos/bootstrap/identity.js';
import type { Replica } from '../paxos/replicated_log.js';
import { encodeHello, HelloReplyReader } from '../paxos/transport/handshake.js';

/** How long a peer may take to answer, in milliseconds. */
const PROBE_TIMEOUT_MS = 5_000;
/**
 * A placeholder for the ids with which `askGroups` describes this replica in its handshake. The peer rejects that
 * handshake before it uses the ids, so they only have to be well-formed.
 */
const PROBE_ID = '0000000000000000';

interface Cluster {
  readonly identity: Identity;
  readonly replicas: readonly Replica[];
}

/** Returns the configuration to start with. `findCluster` may throw PhxError CONFIG. */
export async function confirmConf(
  conf: ReplicaConf,
  groups_key: 'Store.NGroup' | 'Lock.NrGroup',
  findCluster: (conf: ReplicaConf, onWarning: (line: string) => void) => Cluster,
  logger: Logger,
): Promise<ReplicaConf> {
  const warn = (line: string): void => logger.warn(line);
  // The server logs the warnings of the global configuration when it loads that again.
  const cluster = (): Cluster => findCluster(conf, () => undefined);
  return withoutUnavailableAdminPort(await withPeerGroups(conf, groups_key, cluster, logger), warn);
}

/**
 * A replica with an empty data folder may be joining a cluster that release 0.1.0 bootstrapped while ignoring the line
 * with the number of Paxos groups. The replica must use the cluster's number, so it asks its peers before it records a
 * number in the data folder.
 */
async function withPeerGroups(
  conf: ReplicaConf,
  key: string,
  findCluster: () => Cluster,
  logger: Logger,
): Promise<ReplicaConf> {
  const { previous_groups, groups } = conf;
  if (previous_groups === undefined) return conf;
  const cluster = findCluster();
  const peers = cluster.replicas.filter(({ id }) => id !== cluster.identity.replica);
  const answers = await Promise.all(peers.map((peer) => askGroups(cluster, peer, conf.server.tls)));
  const location = { file: conf.file, key };
  const line = plainLine(key, previous_groups);
  if (answers.includes(previous_groups)) {
    const problem = `${groups} is not used: release 0.1.0 skipped this line, and the other replicas have ${previous_groups} Paxos groups`;
    logger.warn(problemLine(location, problem, `write ${line}`));
    return { ...conf, groups: previous_groups };
  }
  if (peers.length > 0 && !answers.includes(groups)) {
    const problem = `no other replica confirmed ${groups} Paxos groups, and release 0.1.0 would have used ${previous_groups}`;
    const fix = `if that release bootstrapped the cluster, stop this server, empty ${conf.data_dir} and write ${line}`;
    logger.warn(problemLine(location, problem, fix));
  }
  return conf;
}

/**
 * Asks a peer for its number of Paxos groups by sending a hello, the first message of the peer handshake, that declares
 * zero groups. Every release rejects that hello and states its own number. Resolves to null if there is no usable
 * reply.
 */
function askGroups({ identity, replicas }: Cluster, peer: Replica, tls?: TlsSettings): Promise<number | null> {
  const report = {
    incarnation: PROBE_ID,
    boot_count: 1,
    boot_id: PROBE_ID,
    durable_progress: 0,
    agreed_members: null,
    initial_members: null,
    member_id: null,
  };
  const { cluster, replica: from } = identity;
  return new Promise((resolve) => {
    const answer = new HelloReplyReader();
    const socket = dial(peer.host, peer.paxos_port, tls, 'paxos');
    const timer = setTimeout(() => socket.destroy(), PROBE_TIMEOUT_MS);
    socket.write(encodeHello({ cluster, from, to: peer.id, groups: 0, replicas: replicas.length, report }));
    socket.on('data', (chunk) => {
      try {
        answer.push(chunk);
      } catch {
        // Another program listens on that port.
        socket.destroy();
      }
    });
    socket.on('error', () => socket.destroy());
    socket.on('close', () => {
      clearTimeout(timer);
      const groups = /^this cluster has (\d+) groups/.exec(answer.refusal()?.reason ?? '')?.[1];
      resolve(groups === undefined ? null : Number(groups));
    });
  });
}

/** Finds the members of a `phxqueue serve` cluster from the peer addresses of some of them. */
import type { Logger } from '../../common/logger.js';
import type { TlsSettings } from '../../common/net/tls_settings.js';
import { type Addr, decode } from '../../protocol/messages.js';
import { RpcClient } from '../../rpc/client/client.js';
import { formatAddress } from '../../store_client/operator/replica_call.js';
import { fetchStatus, type ReplicaStatus } from '../../store_client/operator/status.js';
import type { Topology } from '../../store_client/queues/connection.js';
import { REPORT_TIMEOUT_MS } from '../cluster/stores.js';

const POLL_MS = 2_000;
/** The topic and the store of every `serve` cluster. */
const IDS = { topic_id: 1, store_id: 1 };

/** A topology that follows the membership. */
export interface PeerTopology {
  readonly topology: () => Topology;
  close(): Promise<void>;
}

/** Resolves after a first attempt. Until a member answers, the given addresses stand for the members. */
export async function watchPeerTopology(
  peers: readonly { readonly host: string; readonly port: number }[],
  logger: Logger,
  tls?: TlsSettings,
  poll_ms: number = POLL_MS,
): Promise<PeerTopology> {
  const client = new RpcClient({ tls });
  const given = peers.map(({ host, port }) => addressOf(host, port));
  let members = given;
  let had_answer = true;
  let is_closed = false;
  let timer: NodeJS.Timeout | undefined;

  async function poll(): Promise<void> {
    // The given addresses stay candidates, because a name may come to stand for a later member.
    const addresses = [...new Map([...members, ...given].map((addr) => [formatAddress(addr), addr])).values()];
    const { replicas, errors } = await fetchStatus({ client, ids: IDS, addresses }, REPORT_TIMEOUT_MS);
    if (is_closed) return;
    const listed = newestMembers(replicas);
    if (listed.length === 0 && had_answer) logger.warn({ errors }, 'no peer has reported the members; will retry');
    had_answer = listed.length > 0;
    const names = listed.map(formatAddress);
    if (had_answer && names.join() !== members.map(formatAddress).join()) {
      members = listed;
      logger.info({ members: names }, 'learned the members of the cluster');
    }
    timer = setTimeout(poll, poll_ms);
  }

  await poll();
  return {
    topology: () => ({ topic_id: IDS.topic_id, stores: [{ store_id: IDS.store_id, addrs: members, scale: 1 }] }),
    close() {
      is_closed = true;
      clearTimeout(timer);
      return client.close();
    },
  };
}

/** Returns the members according to the replica that has applied the most, so that a removed one is not believed. */
function newestMembers(replicas: readonly ReplicaStatus[]): Addr[] {
  const progress = ({ groups }: ReplicaStatus): number => groups[0]?.applied_instance ?? -1;
  const [newest] = [...replicas].sort((a, b) => progress(b) - progress(a));
  return (newest?.peers ?? []).map(({ host, paxos_port }) => addressOf(host, paxos_port ?? 0));
}

/** The peer port carries both RPC and Paxos. */
function addressOf(ip: string, port: number): Addr {
  return { ...decode('Addr', new Uint8Array()), ip, port, paxos_port: port };
}

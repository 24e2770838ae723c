/** Finds the stores and members of a `phxqueue serve` cluster from the peer addresses of some of them. */
import type { Logger } from '../../common/diagnostics/logger.js';
import type { TlsSettings } from '../../common/net/tls_settings.js';
import { type ClusterMap, mapsOfReply, mergeMaps } from '../../protocol/cluster_map.js';
import type { Addr } from '../../protocol/messages.js';
import { RpcClient } from '../../rpc/client/client.js';
import { topologyOfMap, topologyOfNodes } from '../../store_client/operator/cluster_map.js';
import { askMember } from '../../store_client/operator/member_list.js';
import { formatAddress } from '../../store_client/operator/replica_call.js';
import type { Topology } from '../../store_client/queues/connection/connection.js';
import { REPORT_TIMEOUT_MS } from '../cluster/stores.js';

const POLL_MS = 2_000;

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
  const given = peers.map(({ host, port }) => ({ ip: host, port, paxos_port: port }));
  let map: ClusterMap | undefined;
  let topology = topologyOfNodes(given);
  let had_answer = true;
  let is_closed = false;
  let timer: NodeJS.Timeout | undefined;

  async function ask(addresses: readonly Addr[]): Promise<ClusterMap[]> {
    const distinct = new Map(addresses.map((address) => [formatAddress(address), address])).values();
    const replies = await Promise.all(Array.from(distinct, (each) => askMember(client, each, {}, REPORT_TIMEOUT_MS)));
    return replies.flatMap(mapsOfReply);
  }

  async function poll(): Promise<void> {
    const [first_store = [], ...others] = topology.stores.map(({ addrs }) => addrs);
    // The given addresses stay candidates, because a name may come to stand for a later member.
    let maps = await ask([...first_store, ...given]);
    if (maps.length === 0 && !is_closed) maps = await ask(others.flat());
    if (is_closed) return;
    if (maps.length === 0 && had_answer) logger.warn('no peer has reported the members; will retry');
    had_answer = maps.length > 0;
    // Another cluster is followed only if no node of the known one answers.
    const first = maps.find(({ cluster }) => cluster === map?.cluster) ?? maps[0];
    if (first !== undefined) {
      map = mergeMaps(first, ...maps, map ?? first);
      const before = membersOf(topology);
      topology = topologyOfMap(map);
      const members = membersOf(topology);
      if (String(members) !== String(before)) logger.info({ members }, 'learned the members of the cluster');
    }
    timer = setTimeout(poll, poll_ms);
  }

  await poll();
  return {
    topology: () => topology,
    close() {
      is_closed = true;
      clearTimeout(timer);
      return client.close();
    },
  };
}

function membersOf({ stores }: Topology): string[] {
  return stores.flatMap(({ addrs }) => addrs.map(formatAddress));
}

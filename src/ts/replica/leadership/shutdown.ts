/** Graceful shutdown of a replica: transfer leadership, then redirect clients until they stop calling. */
import type { LeaderTransfers } from '../../paxos/driver/leader_transfers.js';
import type { RpcServer } from '../../rpc/server/server.js';

/** Redirecting ends once no request has arrived for this long. Idle connections are closed after that. */
const REDIRECTING_MS = 250;
const REDIRECTING_MAX_MS = 2_000;

/** The components that a graceful shutdown uses. A component is null if startup did not reach it. */
export interface ShutdownOptions {
  /** Finishes the work that only a master can do. */
  readonly beforeTransfer: () => Promise<void>;
  readonly leader_transfers: Pick<LeaderTransfers, 'transferAll'> | null;
  readonly rpc: Pick<RpcServer, 'drain' | 'quiet'> | null;
  /** Whether the cluster has other replicas, to which clients can be redirected. */
  readonly has_peers: boolean;
  /** Monotonic clock. */
  readonly now_ms: () => number;
}

/** Transfers all leadership, then keeps redirecting clients until they stop calling or the time limit passes. */
export async function shutDownGracefully(parts: ShutdownOptions): Promise<void> {
  const { rpc, has_peers, now_ms } = parts;
  await transferAllGroups(parts);
  // Keep redirecting even if this replica led no Paxos group, because clients that search for a master call every
  // replica.
  if (rpc === null || !has_peers) return;
  rpc.drain();
  const until_ms = now_ms() + REDIRECTING_MAX_MS;
  while (!(await rpc.quiet(REDIRECTING_MS, 0)) && now_ms() < until_ms) {
    // The peers do not know about the shutdown, so they may have transferred a group back.
    await transferAllGroups(parts);
  }
}

/** Transfers every group that this replica leads to another replica. */
export async function transferAllGroups({
  beforeTransfer,
  leader_transfers,
}: Pick<ShutdownOptions, 'beforeTransfer' | 'leader_transfers'>): Promise<void> {
  await beforeTransfer();
  await leader_transfers?.transferAll();
}

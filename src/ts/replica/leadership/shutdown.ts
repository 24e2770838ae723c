/** How a replica that is asked to stop goes: others lead first, and clients are told where to go until they stay away. */
import type { LeaderTransfers } from '../../paxos/driver/leader_transfers.js';
import type { RpcServer } from '../../rpc/server/server.js';

/** Clients are sent to the new masters until none came for so long; then the connections that they do not use are closed. */
const REDIRECTING_MS = 250;
const REDIRECTING_MAX_MS = 2_000;

/** What takes part; null where the replica did not get so far. */
export interface DepartureParts {
  /** Does what only a master can do. */
  readonly beforeTransfer: () => Promise<void>;
  readonly leader_transfers: Pick<LeaderTransfers, 'transferAll'> | null;
  readonly rpc: Pick<RpcServer, 'drain' | 'quiet'> | null;
  /** Whether there are other replicas. */
  readonly has_others: boolean;
  /** Monotonic clock. */
  readonly now_ms: () => number;
}

/** Lets other replicas lead while requests are still answered, with where to go. */
export async function depart(parts: DepartureParts): Promise<void> {
  const { rpc, has_others, now_ms } = parts;
  await leadNothing(parts);
  // Also where it led nothing: clients that look for a master come here, too.
  if (rpc === null || !has_others) return;
  rpc.drain();
  const until_ms = now_ms() + REDIRECTING_MAX_MS;
  while (!(await rpc.quiet(REDIRECTING_MS, 0)) && now_ms() < until_ms) {
    // The others do not know that this replica goes: they may have brought a group home.
    await leadNothing(parts);
  }
}

/** Lets other replicas lead what this one leads. */
export async function leadNothing({
  beforeTransfer,
  leader_transfers,
}: Pick<DepartureParts, 'beforeTransfer' | 'leader_transfers'>): Promise<void> {
  await beforeTransfer();
  await leader_transfers?.transferAll();
}

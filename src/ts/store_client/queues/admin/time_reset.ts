/** The client's side of setting the time of the stores back. */
import { allEnded } from '../../../common/promises/all_ended.js';
import { sleep } from '../../../common/time/environment.js';
import type { ResetTimeResponse } from '../../../protocol/messages.js';
import type { CallOptions, QueueConnection } from '../connection/connection.js';

const POLL_MS = 500;

/** What a reset has done in one store. */
export interface StoreReset {
  readonly store_id: number;
  /** The largest step back of any of its Paxos groups. */
  readonly set_back_ms: number;
  /** The delayed messages that were sent while the time was ahead. */
  readonly late_delays: number;
}

/**
 * Sets back the time of every Paxos group that is ahead, and resolves once all have finished. A store that fails does
 * not stop the others.
 */
export async function resetTime(connection: QueueConnection, options: CallOptions): Promise<StoreReset[]> {
  return allEnded(connection.topology().stores.map(({ store_id }) => resetStore(connection, store_id, options)));
}

async function resetStore(connection: QueueConnection, store_id: number, options: CallOptions): Promise<StoreReset> {
  const first = await resetPaxosGroup(connection, store_id, 0, options);
  const others = Array.from({ length: first.paxos_groups - 1 }, (_, index) =>
    resetPaxosGroup(connection, store_id, index + 1, options),
  );
  const replies = [first, ...(await Promise.all(others))];
  return {
    store_id,
    set_back_ms: Math.max(...replies.map(({ set_back_ms }) => set_back_ms)),
    late_delays: replies.reduce((sum, { late_delays }) => sum + late_delays, 0),
  };
}

async function resetPaxosGroup(
  connection: QueueConnection,
  store_id: number,
  paxos_group: number,
  options: CallOptions,
): Promise<ResetTimeResponse> {
  // A partition number below the number of Paxos groups addresses the group of that number.
  const target = { store_id, queue_id: paxos_group, queue_uid: 0, cluster_id: 0 };
  const call = (): Promise<ResetTimeResponse> => connection.callAddress('ResetTime', target, {}, options);
  const first = await call();
  for (let reply = first; !reply.is_finished; reply = await call()) await sleep(connection.environment, POLL_MS);
  return first;
}

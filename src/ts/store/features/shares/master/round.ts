import type { QueueEntry, ShareStatus } from '../../../../protocol/messages.js';
import { hasReason } from '../../../../protocol/queues/errors.js';
import type { QueueConnection } from '../../../../store_client/queues/connection/connection.js';
import { eachPartition } from '../../../../store_client/queues/connection/each_partition.js';
import { planShares, raiseEvenly, sum } from './plan.js';

/** The time limit of each call of a round. */
export const CALL_OPTIONS = { timeout_ms: 1_000 };
/** In a queue on several stores, a partition keeps this part of its equal share, to serve while another store is down. */
const KEPT_PART = 1 / 4;
/** Two masters that start at once rarely choose the same number, so one of them wins in all partitions. */
const ROUND_SPREAD = 1_000;

/** A send that its partition's share of `max_bytes` has refused. */
export interface WaitingSend {
  readonly index: number;
  readonly bytes: number;
  /** The round sets it if the queue has space for the send. */
  fits: boolean;
}

/**
 * Runs one round of balancing for a limit, and resolves to what the partitions reported before it. Any master may run
 * one at any time. The round first lowers the shares that are too large, which also makes every partition refuse the
 * steps of earlier rounds. Only then does it hand out what no partition occupies, so the total never exceeds the limit.
 *
 * It resolves to no reports if a partition does not answer. The shares stay valid wherever a round stops.
 */
export async function balanceOnce(
  connection: QueueConnection,
  queue: QueueEntry,
  group_id: number,
  sends: readonly WaitingSend[],
): Promise<ShareStatus[]> {
  try {
    const statuses = await eachPartition(queue, (index) =>
      connection.callPartition('GetShare', { queue, index, group_id }, {}, CALL_OPTIONS),
    );
    const limit = statuses[0]?.limit ?? 0;
    // The limits differ while a change of the settings has reached only some partitions.
    if (limit === 0 || statuses.some((status) => status.limit !== limit)) return [];
    const needs = needsOf(statuses, sends, limit);
    if (sends.length > 0 && !sends.some(({ fits }) => fits)) return statuses;
    const stores = new Set(statuses.map((_, index) => connection.targetOf({ queue, index }).store_id));
    const planned = planShares(limit, needs, stores.size > 1 ? Math.ceil((KEPT_PART * limit) / statuses.length) : 0);
    // These shares are never above the plan, so they also differ wherever a share has to be lowered.
    const reachable = raisedShares(statuses, planned, limit);
    if (reachable.every((share, index) => share === statuses[index]?.share)) return statuses;

    const round =
      Math.max(...statuses.map((status) => status.round)) + 1 + (connection.environment.random() % ROUND_SPREAD);
    const set = (index: number, share = 0, is_raise = false): Promise<ShareStatus> => {
      const command = { round, limit, share, is_raise };
      return connection.callPartition('SetShare', { queue, index, group_id }, { command }, CALL_OPTIONS);
    };
    const lowered = await eachPartition(queue, (index) => set(index, planned[index]));
    if (lowered.some((status) => status.is_refused || status.limit !== limit)) return statuses;
    const raised = raisedShares(lowered, planned, limit);
    await eachPartition(
      queue,
      async (index) => raised[index] === lowered[index]?.share || set(index, raised[index], true),
    );
    return statuses;
  } catch (error) {
    if (hasReason(error, 'unavailable', 'overloaded', 'store_full')) return [];
    throw error;
  }
}

/** What each partition could use. It includes the waiting sends that fit in the limit, and marks them. */
function needsOf(statuses: readonly ShareStatus[], sends: readonly WaitingSend[], limit: number): number[] {
  const needs = statuses.map(({ used, ready }) => used + ready);
  for (const send of sends) {
    send.fits = sum(needs) + send.bytes <= limit;
    if (send.fits) needs[send.index] = (needs[send.index] ?? 0) + send.bytes;
  }
  return needs;
}

/** Raises shares towards the plan. A partition that still uses more than its share occupies that much of the limit. */
function raisedShares(statuses: readonly ShareStatus[], planned: readonly number[], limit: number): number[] {
  const occupied = statuses.map(({ share, used }) => Math.max(share, used));
  return raiseEvenly(occupied, planned, limit - sum(occupied)).map((share, index) =>
    Math.min(share, planned[index] ?? 0),
  );
}

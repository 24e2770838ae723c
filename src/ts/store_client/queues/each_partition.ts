import type { QueueEntry } from '../../protocol/messages.js';
import { hasReason, QueueError } from '../../protocol/queues/errors.js';

/** Maximum number of partitions that one operation calls at once. */
const CALLS_MAX = 64;

/** Runs an operation with the index of each of a queue's partitions, and resolves to the results in that order. */
export async function eachPartition<Result>(
  { partitions }: QueueEntry,
  run: (index: number) => Promise<Result>,
): Promise<Result[]> {
  const indexes = [...partitions.keys()];
  const results: Result[] = [];
  for (let start = 0; start < indexes.length; start += CALLS_MAX) {
    results.push(...(await Promise.all(indexes.slice(start, start + CALLS_MAX).map(run))));
  }
  return results;
}

/**
 * Changes each partition, and resolves to the sum of their counts. A refusal by a full disk is reported at the end,
 * because the change of a later partition may be the one that frees space.
 */
export async function changeEachPartition(queue: QueueEntry, run: (index: number) => Promise<number>): Promise<number> {
  let refusal: unknown;
  const postponeRefusal = (error: unknown): number => {
    if (!hasReason(error, 'store_full')) throw error;
    refusal ??= error;
    return 0;
  };
  try {
    const counts = await eachPartition(queue, (index) => run(index).catch(postponeRefusal));
    if (refusal !== undefined) throw refusal;
    return counts.reduce((total, count) => total + count, 0);
  } catch (error) {
    const is_deleted = hasReason(error, 'queue_not_found', 'group_not_found');
    throw queue.partitions.length > 1 && !is_deleted ? partlyDone(error) : error;
  }
}

/** Marks the failure of an operation of which other steps may have taken effect. */
export function partlyDone(error: unknown): unknown {
  return error instanceof QueueError ? new QueueError(error.reason, error.message, true) : error;
}

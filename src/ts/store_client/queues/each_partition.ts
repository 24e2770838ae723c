import type { QueueEntry } from '../../protocol/messages.js';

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

/** Finds the partitions that have messages now, without letting an unreachable one hold up the others. */
import { setMaxListeners } from 'node:events';
import { PhxError } from '../../errors.js';
import type { GroupOfQueue } from './catalog_client.js';
import type { CallOptions, QueueConnection } from './connection.js';

/** While a partition has not answered, the others are asked this often. */
const ASK_AGAIN_MS = 200;

/**
 * Yields the indexes of the partitions that report messages, in the order of their answers. It asks a random partition
 * first, which usually suffices for a busy queue, and then all others at once. It ends when each has answered once, and
 * then throws the error of one that failed. Asking leases nothing, so the caller may stop at any time.
 */
export async function* readyPartitions(
  connection: QueueConnection,
  { queue, group_id }: GroupOfQueue,
  { timeout_ms, signal }: CallOptions,
): AsyncGenerator<number> {
  const { environment } = connection;
  const first = environment.random() % queue.partitions.length;
  const unanswered = new Set(queue.partitions.keys());
  const asking = new Set<number>();
  const ready = new Set<number>();
  const failures = new Map<number, unknown>();
  const ending = new AbortController();
  setMaxListeners(0, ending.signal);
  let wake = (): void => undefined;

  async function ask(index: number): Promise<void> {
    if (asking.has(index) || failures.has(index)) return;
    asking.add(index);
    try {
      const options = { timeout_ms, signal: ending.signal };
      const { available } = await connection.callPartition('Lease', { queue, index, group_id }, { max: 0 }, options);
      if (available > 0) ready.add(index);
    } catch (error) {
      failures.set(index, error);
    }
    asking.delete(index);
    unanswered.delete(index);
    wake();
  }

  /** Resolves after the next answer, or after `ASK_AGAIN_MS`. */
  function nextAnswer(): Promise<void> {
    return new Promise((resolve) => {
      const cancelTimer = environment.after(ASK_AGAIN_MS, resolve);
      wake = () => {
        cancelTimer();
        resolve();
      };
    });
  }

  try {
    void ask(first);
    for (let ask_at_ms = 0; unanswered.size > 0 || ready.size > 0; ) {
      if (ready.size === 0) await nextAnswer();
      if (signal?.aborted === true) throw new PhxError('ABORTED', 'the receive was aborted');
      for (const index of ready) {
        ready.delete(index);
        yield index;
      }
      if (unanswered.size === 0 || environment.monotonic_ms() < ask_at_ms) continue;
      for (const index of ask_at_ms === 0 ? [...unanswered] : queue.partitions.keys()) void ask(index);
      ask_at_ms = environment.monotonic_ms() + ASK_AGAIN_MS;
    }
    for (const error of failures.values()) throw error;
  } finally {
    // Aborting a call closes its connection, so the calls that are merely a little slower get time to finish.
    if (asking.size > 0) environment.after(ASK_AGAIN_MS, () => ending.abort());
  }
}

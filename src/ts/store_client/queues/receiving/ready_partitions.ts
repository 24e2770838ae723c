/** Finds the partitions that have messages now, without letting an unreachable one delay the others. */
import { setMaxListeners } from 'node:events';
import { PhxError } from '../../../errors.js';
import type { GroupOfQueue } from '../catalog/catalog_client.js';
import type { CallOptions, QueueConnection } from '../connection/connection.js';
import type { Ready } from './credit_split.js';
import { mostUrgent } from './readiness.js';

/** While a partition has not answered, the others are asked this often. */
const ASK_AGAIN_MS = 200;
/** How long a partition that has messages waits for the answers of the others, which may have more urgent ones. */
const COMPARE_MS = 50;

/**
 * Yields the indexes of the partitions that report messages, highest priority first, and otherwise in turn from a random
 * one. A pub has no priorities and may have thousands of partitions, so there it asks one partition before the others.
 * It ends when each has answered once, and then throws the error of one that failed. Asking leases nothing, so the
 * caller may stop at any time.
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
  const ready = new Map<number, Ready>();
  const failures = new Map<number, unknown>();
  const ending = new AbortController();
  setMaxListeners(0, ending.signal);
  let wake = (): void => undefined;

  async function ask(index: number): Promise<void> {
    if (asking.has(index) || failures.has(index)) return;
    asking.add(index);
    try {
      const options = { timeout_ms, signal: ending.signal };
      const reply = await connection.callPartition('Lease', { queue, index, group_id }, { max: 0 }, options);
      if (reply.available > 0) ready.set(index, reply);
    } catch (error) {
      failures.set(index, error);
    }
    asking.delete(index);
    unanswered.delete(index);
    wake();
  }

  /** The order of the answers must not decide, or the nearest master would always be the first. */
  function choose(): number | undefined {
    const turnOf = (index: number): number => (index - first + queue.partitions.length) % queue.partitions.length;
    return mostUrgent([...ready].sort(([one], [other]) => turnOf(one) - turnOf(other)))?.[0];
  }

  /** Resolves after the next answer, or after `wait_ms`. */
  function nextAnswer(wait_ms: number): Promise<void> {
    return new Promise((resolve) => {
      const cancelTimer = environment.after(wait_ms, resolve);
      wake = () => {
        cancelTimer();
        resolve();
      };
    });
  }

  try {
    const count = queue.pub_id === 0 ? queue.partitions.length : 1;
    for (let step = 0; step < count; step += 1) void ask((first + step) % queue.partitions.length);
    const compare_until_ms = environment.monotonic_ms() + COMPARE_MS;
    while (asking.size > 0 && environment.monotonic_ms() < compare_until_ms - 1) {
      await nextAnswer(compare_until_ms - environment.monotonic_ms());
    }
    for (let ask_at_ms = 0; unanswered.size > 0 || ready.size > 0; ) {
      if (ready.size === 0 && asking.size > 0) await nextAnswer(ASK_AGAIN_MS);
      if (signal?.aborted === true) throw new PhxError('ABORTED', 'the receive was aborted');
      for (let index = choose(); index !== undefined; index = choose()) {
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

/** Lets a node of a later store find the queues of its own store while the catalog's store is down. */
import type { QueueEntry } from '../../../protocol/messages.js';
import { hasReason } from '../../../protocol/queues/errors.js';
import { STORE_DOWN_AFTER_MS } from '../../../protocol/store_list.js';
import { type CallOptions, type QueueConnection, TIMEOUT_MS } from '../connection/connection.js';

/** What a node knows about queues without the catalog. */
export interface LocalCatalog {
  /** Whether the catalog's store is down. */
  readonly is_needed: boolean;
  /** The entry of a queue that has all its partitions in the node's store. It has no tags. */
  find(name: string): QueueEntry | undefined;
  /** Whether an entry is a result of `find`. */
  hasMade(entry: QueueEntry): boolean;
}

/**
 * Resolves to the result of `ask`, which reads from the catalog. While the catalog's store is down, it resolves to the
 * result of `answerLocally` instead, if there is one.
 */
export async function readCatalog<Result>(
  { topology, environment }: Pick<QueueConnection, 'topology' | 'environment'>,
  options: CallOptions | undefined,
  ask: (options: CallOptions | undefined) => Promise<Result>,
  answerLocally: (local: LocalCatalog) => Result | undefined,
): Promise<Result> {
  const local = topology().local_catalog;
  if (local === undefined) return ask(options);
  const timeout_ms = options?.timeout_ms ?? TIMEOUT_MS;
  const until_ms = Math.min(environment.monotonic_ms() + timeout_ms, options?.change?.until_ms ?? Infinity);
  for (;;) {
    const answer = local.is_needed ? answerLocally(local) : undefined;
    if (answer !== undefined) return answer;
    const left_ms = Math.max(0, until_ms - environment.monotonic_ms());
    try {
      // A read that begins early in an outage must notice when the store counts as down.
      return await ask({ ...options, timeout_ms: Math.min(left_ms, STORE_DOWN_AFTER_MS) });
    } catch (error) {
      if (!hasReason(error, 'unavailable', 'overloaded') || left_ms <= STORE_DOWN_AFTER_MS) throw error;
    }
  }
}

/**
 * Reads the entry of a queue for a store's background work. With `queue_uid`, it resolves to undefined if the name
 * belongs to another queue, as it may in a restored catalog.
 */
export async function readQueueEntry(
  connection: QueueConnection,
  name: string,
  options: CallOptions,
  queue_uid = 0,
): Promise<QueueEntry | undefined> {
  const hasId = (entry: QueueEntry | undefined): boolean =>
    entry !== undefined && (queue_uid === 0 || entry.queue_uid === queue_uid);
  const { queue } = await readCatalog<{ queue?: QueueEntry | undefined }>(
    connection,
    options,
    (limited) => connection.callCatalog('GetQueue', { name }, limited, { queue_uid }),
    (local) => {
      const found = local.find(name);
      return hasId(found) ? { queue: found } : undefined;
    },
  );
  return hasId(queue) ? queue : undefined;
}

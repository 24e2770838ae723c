/**
 * Lets a consumer continue at a new master. Only acknowledgements are replicated, and with a delay, so the new master
 * takes the position from the consumer group's first Get instead of delivering the items in between again.
 */

import type { CursorPair } from '../queue/cursors.js';
import type { QueueState } from '../queue/queue_state.js';
import type { GroupReplays } from '../replay/state.js';
import type { ReadResult } from './read_queue.js';
import { firstReadable } from './retained_range.js';

/** Limits on what one Get reads again. A consumer that is further ahead is rewound. */
const RESUMED_ITEMS_MAX = 65_536;
const RESUMED_BYTES_MAX = 256 * 1024 * 1024;

/** Items that a former master has delivered after `start`. */
export interface FormerDelivery {
  readonly start: CursorPair;
  readonly read: ReadResult;
}

/**
 * A hash of the queue's items through `cursor`, or 0n if it is unknown. A cursor alone proves nothing: once all replicas
 * have returned to older data, other items get the same cursors, instances and terms.
 */
export function digestThrough({ index, ledger }: QueueState, cursor: number): bigint {
  if (cursor < index.digestKnownFrom) return 0n;
  const { a, b } = index.digestAt(cursor, ledger.appended);
  return (BigInt(a >>> 0) << 32n) | BigInt(b >>> 0);
}

/** Whether a former master may have returned the cursors `asked`, and they still hold. */
export function isResumable(
  queue: QueueState,
  replays: GroupReplays,
  consumer_group: number,
  asked: CursorPair,
  next_digest: bigint,
): boolean {
  const { prev, next } = queue.cursors.of(consumer_group);
  if (asked.next <= prev || asked.next === next || asked.prev > asked.next) return false;
  if (next_digest === 0n || next_digest !== digestThrough(queue, asked.next)) return false;
  // The digest must cover every item that the consumer would pass.
  if (prev < queue.index.digestKnownFrom) return false;
  // The consumer may not have heard of the replay yet.
  if (replays.isInProgress(queue.queue_id, consumer_group, prev)) return false;
  return firstReadable(queue, prev) === prev && queue.index.after(asked.next - 1)?.cursor === asked.next;
}

/**
 * Reads the items between two cursors, because reconciliation must account for each acknowledged item. Resolves to null
 * if they are too many, or if `readPart` does.
 */
export async function readFormerDeliveries(
  { index }: QueueState,
  { prev, next }: CursorPair,
  readPart: (start: CursorPair) => Promise<ReadResult | null>,
): Promise<FormerDelivery[] | null> {
  if (index.countAfter(prev) - index.countAfter(next) > RESUMED_ITEMS_MAX) return null;
  const deliveries: FormerDelivery[] = [];
  let bytes = 0;
  for (let start: CursorPair = { prev, next: prev }; start.next < next; ) {
    const read: ReadResult | null = bytes < RESUMED_BYTES_MAX ? await readPart(start) : null;
    if (read === null || read.end.next === start.next) return null;
    deliveries.push({ start, read: { ...read, frames: [] } });
    bytes += read.item_bytes;
    start = read.end;
  }
  return deliveries;
}

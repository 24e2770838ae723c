/**
 * Lets a consumer continue at a new master. Only acknowledgements are replicated, and with a delay, so the new master
 * takes the position from the consumer group's first Get instead of delivering the items in between again.
 */
import { CURSOR_NONE } from '../../shared/cursor.js';
import type { QueueState } from '../../state/state_machine.js';
import type { CursorPair } from '../queue/cursors.js';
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

/** Whether a former master may have returned the cursors `asked`, and they still hold. */
export function isResumable(
  queue: QueueState,
  replays: GroupReplays,
  consumer_group: number,
  asked: CursorPair,
): boolean {
  const { prev, next } = queue.cursors.of(consumer_group);
  if (asked.next <= prev || asked.next === next || asked.prev > asked.next) return false;
  // Without any acknowledgement, this may be a new cluster, in which the same cursors name other items.
  if (prev === CURSOR_NONE) return false;
  // The consumer may not have heard of the replay yet.
  if (replays.isUnderWay(queue.queue_id, consumer_group, prev)) return false;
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

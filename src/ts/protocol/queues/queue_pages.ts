/** Limits the size of a page of queues, because one queue may have a hundred times as many fields as another. */
import type { QueueEntry } from '../messages.js';

/** A page ends with the queue at which it has this many groups, partitions and tags in all. */
export const PAGE_ITEMS_MAX = 4_000;

/** Counts the groups, partitions and tags of a queue. */
export function itemsOf({ groups, partitions, settings }: QueueEntry): number {
  return groups.length + partitions.length + (settings?.tags.length ?? 0);
}

/** Returns how many of these queues fit into a page. */
export function countFitting(queues: readonly QueueEntry[]): number {
  let items = 0;
  for (const [at, queue] of queues.entries()) {
    items += itemsOf(queue);
    if (items >= PAGE_ITEMS_MAX) return at + 1;
  }
  return queues.length;
}

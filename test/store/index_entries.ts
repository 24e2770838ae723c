import type { IndexEntry, QueueIndex } from '../../src/ts/store/numbered/queue/queue_index.js';
import { ReadWindow } from '../../src/ts/store/numbered/queue/read_window.js';

/** Reads the index entries after `cursor` in batches, as a Get does, until `items_max` or `bytes_max` is reached. */
export function entriesAfter(
  index: QueueIndex,
  cursor = 0,
  items_max = Number.POSITIVE_INFINITY,
  bytes_max = Number.POSITIVE_INFINITY,
): IndexEntry[] {
  const window = new ReadWindow();
  const entries: IndexEntry[] = [];
  let bytes = 0;
  while (entries.length < items_max && bytes < bytes_max) {
    index.readInto(window, entries.at(-1)?.cursor ?? cursor, items_max - entries.length, bytes_max - bytes);
    if (window.length === 0) break;
    entries.push(...entriesOf(window));
    bytes += window.item_bytes;
  }
  return entries;
}

function entriesOf({ cursors, instances, offsets, lengths, length }: ReadWindow): IndexEntry[] {
  return Array.from({ length }, (_, i) => ({
    cursor: cursors[i] ?? 0,
    instance: instances[i] ?? 0,
    offset: offsets[i] ?? 0,
    item_bytes: lengths[i] ?? 0,
  }));
}

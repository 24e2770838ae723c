/**
 * Re-encodes an item when it is retried, stored as a dead letter or enqueued again from one, without losing fields that
 * this release does not know.
 */

import { WireReader } from '../common/encoding/wire_reader.js';
import { QItemTag } from './generated/types.js';
import { encode, type FetchedItem, type QItem } from './messages.js';

/** The fields that change when an item moves to another queue. */
export type ItemChanges = Partial<
  Pick<QItem, 'buffer' | 'consumer_group_ids' | 'atime' | 'atime_ms' | 'count' | 'cursor_id'>
>;

/** Replaces the given fields of an encoded QItem and keeps all other bytes. Throws PhxError PROTOBUF_PARSE. */
export function rewriteItem(bytes: Uint8Array, changes: ItemChanges): Uint8Array {
  const replaced = new Set<number>(Object.entries(QItemTag).flatMap(([name, tag]) => (name in changes ? [tag] : [])));
  const kept: Uint8Array[] = [];
  const reader = new WireReader(bytes);
  while (reader.pos < reader.end) {
    const start = reader.pos;
    const tag = reader.tag();
    reader.skip(tag);
    if (!replaced.has(tag)) kept.push(bytes.subarray(start, reader.pos));
  }
  return Buffer.concat([encode('QItem', changes), ...kept]);
}

/** Encodes an item from a GetResponse again, with the current values of the fields in `ItemChanges`. */
export function encodeFetchedItem(item: FetchedItem): Uint8Array {
  if (item.original === undefined) return encode('QItem', item);
  const { buffer, consumer_group_ids, atime, atime_ms, count, cursor_id } = item;
  return rewriteItem(item.original, { buffer, consumer_group_ids, atime, atime_ms, count, cursor_id });
}

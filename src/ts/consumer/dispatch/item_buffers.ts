/** The buffers of items as handlers get them: decompressed; and back, where a handler gives retries other bytes. */
import type { Decompression } from '../../protocol/compression.js';
import type { QItem } from '../../protocol/messages.js';
import type { ConsumedItem } from '../handler.js';
import { consumedItem } from './consumed_item.js';

/** An item for its handler. Throws what the compressor throws. */
export function openedItem(item: QItem, decompression: Decompression): ConsumedItem {
  const compressor = decompression.of(item.buffer_type);
  const consumed = consumedItem(item);
  if (compressor === undefined) return consumed;
  return { ...consumed, buffer: compressor.decompress(item.buffer), buffer_type: 0 };
}

/** Puts bytes into an item, in the way in which its bytes were. */
export function putBuffer(item: QItem, buffer: Uint8Array, decompression: Decompression): void {
  item.buffer = decompression.of(item.buffer_type)?.compress(buffer) ?? buffer;
}

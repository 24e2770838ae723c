/**
 * Computes item checksums from the encoded bytes of a Get reply. The store writes its own cursor into each item of a
 * reply, so this code first restores the item's stored cursor field. The checksum then equals the one computed at
 * append time, unless the item was damaged between the log and the reply.
 */

import { viewOf } from '../../../common/encoding/data_view.js';
import { WireReader } from '../../../common/encoding/wire_reader.js';
import { PhxError } from '../../../errors.js';
import { QItemTag } from '../../../protocol/generated/types.js';
import { itemChecksum } from '../../shared/item_checksum.js';
import { copyBytes } from '../queue/copy_bytes.js';
import { CurrentValue, type ReadWindow, type Values } from '../queue/read_window.js';
import type { WalkedItems } from './walked_items.js';

const ITEM_TAG = 0x0a;
/** Size of the shared scratch buffer. Longer items get their own buffer. */
const SCRATCH_BYTES = 64 * 1024;
const shared_scratch = viewOf(new Uint8Array(SCRATCH_BYTES));

/**
 * Appends the cursor and checksum of each item in `window`, a batch of items that a Get has read, to `walked`.
 * Delivered items are read from `frame`, the reply that was built from the window. Items that were filtered out are
 * read from the stored values.
 */
export function walkFrame(window: ReadWindow, values: Values, frame: Uint8Array, walked: WalkedItems): void {
  const reader = new FrameReader(frame);
  walked.reserve(window.length);
  const current = new CurrentValue(values);
  for (let i = 0; i < window.length; i += 1) {
    const value = current.of(window, i);
    if (window.wanted[i] === 1) {
      if (reader.next(window, i, value)) walked.push(reader.cursor, reader.checksum, true);
      continue;
    }
    const start = window.offsets[i] ?? 0;
    walked.push(window.cursors[i] ?? 0, itemChecksum(value, start, start + (window.lengths[i] ?? 0)), false);
  }
}

/** Reads the items of a reply in order, and stops for good at the first malformed one. */
class FrameReader {
  cursor = 0;
  checksum = 0;
  readonly #reader: WireReader;
  readonly #frame: DataView;
  #scratch = shared_scratch;
  #ended = false;

  constructor(frame: Uint8Array) {
    this.#reader = new WireReader(frame);
    this.#frame = viewOf(frame);
  }

  /**
   * Reads the next item, expected to be item `i` of the window and stored in `value`. Returns false if there is none.
   */
  next(window: ReadWindow, i: number, value: DataView): boolean {
    try {
      this.#ended ||= !this.#read(window, i, value);
    } catch (error) {
      if (!(error instanceof PhxError)) throw error;
      this.#ended = true;
    }
    return !this.#ended;
  }

  #read({ offsets, lengths, cursor_starts, cursor_ends }: ReadWindow, i: number, value: DataView): boolean {
    const reader = this.#reader;
    if (reader.pos >= reader.end || reader.bytes[reader.pos] !== ITEM_TAG) return false;
    reader.pos += 1;
    const end = reader.contentEnd();
    const start = reader.pos;
    const length = lengths[i] ?? 0;
    const cursor_start = cursor_starts[i] ?? 0;
    const cursor_end = cursor_ends[i] ?? 0;
    reader.pos = start + cursor_start;
    if (reader.tag() !== QItemTag.cursor_id) return false;
    this.cursor = reader.uint64Number();
    const has_expected_length = reader.pos <= end && cursor_end + end - reader.pos === length;
    this.checksum = 0;
    if (has_expected_length) {
      if (this.#scratch.byteLength < length) this.#scratch = viewOf(new Uint8Array(2 * length));
      const stored = offsets[i] ?? 0;
      copyBytes(this.#scratch, 0, this.#frame, start, start + cursor_start);
      copyBytes(this.#scratch, cursor_start, value, stored + cursor_start, stored + cursor_end);
      copyBytes(this.#scratch, cursor_end, this.#frame, reader.pos, end);
      this.checksum = itemChecksum(this.#scratch, 0, length);
    }
    reader.pos = end;
    return true;
  }
}

/**
 * Scans Add requests and items for the few fields that a store needs, without decoding or copying them. A protobuf
 * decoder accepts all input that these functions accept, and reads the same values.
 */

import { bigintOf, WireReader } from '../common/encoding/wire_reader.js';
import { AddRequestTag, CookiesTag, MetaTag, QItemTag } from './generated/types.js';

/** The byte ranges of the items within an Add request. One flat array avoids an object per item. */
export class ItemRanges {
  /** The start offset and the exclusive end offset of each item. */
  readonly #bounds: number[] = [];

  get length(): number {
    return this.#bounds.length / 2;
  }

  add(start: number, end: number): void {
    this.#bounds.push(start, end);
  }

  startOf(index: number): number {
    return this.#bounds[2 * index] ?? 0;
  }

  endOf(index: number): number {
    return this.#bounds[2 * index + 1] ?? 0;
  }
}

/** The top-level fields of an Add request. */
export interface AddRequestScan {
  readonly topic_id: number;
  readonly store_id: number;
  readonly queue_id: number;
  readonly items: ItemRanges;
}

/** The fields of an item that a store needs. `topic_id`, `uin` and `handle_id` come from its `meta`. */
export interface ItemFields {
  readonly topic_id: number;
  readonly pub_id: number;
  readonly uin: bigint;
  readonly handle_id: number;
  readonly consumer_group_ids: bigint;
  /** Seconds since 1970; `atime_ms` has the milliseconds within that second. */
  readonly atime: number;
  readonly atime_ms: number;
  readonly count: number;
  /**
   * The byte range of the last `cursor_id` field, including its tag. Both ends equal the item's length if there is
   * none.
   */
  readonly cursor_start: number;
  readonly cursor_end: number;
}

/** Locates the items of an Add request without validating their content. Throws PhxError PROTOBUF_PARSE. */
export function scanAddRequest(body: Uint8Array): AddRequestScan {
  const reader = new WireReader(body);
  const items = new ItemRanges();
  let topic_id = 0;
  let store_id = 0;
  let queue_id = 0;
  while (reader.pos < reader.end) {
    const tag = reader.tag();
    switch (tag) {
      case AddRequestTag.items: {
        const end = reader.contentEnd();
        items.add(reader.pos, end);
        reader.pos = end;
        break;
      }
      case AddRequestTag.topic_id:
        topic_id = reader.int32();
        break;
      case AddRequestTag.store_id:
        store_id = reader.int32();
        break;
      case AddRequestTag.queue_id:
        queue_id = reader.int32();
        break;
      case AddRequestTag.master_addr:
        checkFields(reader);
        break;
      default:
        reader.skip(tag);
    }
  }
  return { topic_id, store_id, queue_id, items };
}

/** Reads the `ItemFields` of one item and validates the rest of it. Throws PhxError PROTOBUF_PARSE. */
export function scanItem(item: Uint8Array): ItemFields {
  const scan = new ItemScan();
  scan.read(item, 0, item.length);
  return scan;
}

/** A reusable item scanner, which avoids an object per item. Its fields describe the item that was read last. */
export class ItemScan implements ItemFields {
  topic_id = 0;
  pub_id = 0;
  handle_id = 0;
  atime = 0;
  atime_ms = 0;
  count = 0;
  cursor_start = 0;
  cursor_end = 0;
  readonly #reader = new WireReader(new Uint8Array(0));
  /** The 64-bit fields are kept as unsigned halves, because each bigint is a heap allocation. */
  #uin_low = 0;
  #uin_high = 0;
  #groups_low = 0;
  #groups_high = 0;

  get uin(): bigint {
    return bigintOf(this.#uin_low, this.#uin_high);
  }

  get consumer_group_ids(): bigint {
    return bigintOf(this.#groups_low, this.#groups_high);
  }

  /** The low half of the bit mask `consumer_group_ids`: consumer groups 1 to 32. */
  get groups_low(): number {
    return this.#groups_low;
  }

  /** The high half of the bit mask `consumer_group_ids`: consumer groups 33 to 64. */
  get groups_high(): number {
    return this.#groups_high;
  }

  /** Whether the item is addressed to `consumer_group`, which is from 1 to 64. */
  isFor(consumer_group: number): boolean {
    const half = consumer_group > 32 ? this.#groups_high : this.#groups_low;
    return ((half >>> ((consumer_group - 1) % 32)) & 1) === 1;
  }

  /** Reads and validates the item in [start, end) of `source`. Throws PhxError PROTOBUF_PARSE. */
  read(source: Uint8Array, start: number, end: number): void {
    const reader = this.#reader;
    reader.bytes = source;
    reader.pos = start;
    reader.end = end;
    this.#reset(end - start);
    while (reader.pos < end) {
      const field_start = reader.pos;
      const tag = reader.tag();
      switch (tag) {
        case QItemTag.consumer_group_ids:
          reader.varint();
          this.#groups_low = reader.low;
          this.#groups_high = reader.high;
          break;
        case QItemTag.pub_id:
          this.pub_id = reader.int32();
          break;
        case QItemTag.atime:
          this.atime = reader.uint64Number();
          break;
        case QItemTag.atime_ms:
          this.atime_ms = reader.uint32();
          break;
        case QItemTag.count:
          this.count = reader.uint32();
          break;
        case QItemTag.cursor_id:
          reader.varint();
          this.cursor_start = field_start - start;
          this.cursor_end = reader.pos - start;
          break;
        case QItemTag.meta:
          this.#readMeta();
          break;
        case QItemTag.sys_cookies:
          checkCookies(reader);
          break;
        default:
          reader.skip(tag);
      }
    }
  }

  #reset(item_bytes: number): void {
    this.topic_id = 0;
    this.pub_id = 0;
    this.handle_id = 0;
    this.atime = 0;
    this.atime_ms = 0;
    this.count = 0;
    this.cursor_start = item_bytes;
    this.cursor_end = item_bytes;
    this.#uin_low = 0;
    this.#uin_high = 0;
    this.#groups_low = 0;
    this.#groups_high = 0;
  }

  #readMeta(): void {
    const reader = this.#reader;
    const outer_end = reader.enter();
    while (reader.pos < reader.end) {
      const tag = reader.tag();
      switch (tag) {
        case MetaTag.topic_id:
          this.topic_id = reader.int32();
          break;
        case MetaTag.handle_id:
          this.handle_id = reader.int32();
          break;
        case MetaTag.uin:
          reader.varint();
          this.#uin_low = reader.low;
          this.#uin_high = reader.high;
          break;
        case MetaTag.user_cookies:
          checkCookies(reader);
          break;
        default:
          reader.skip(tag);
      }
    }
    reader.end = outer_end;
  }
}

function checkCookies(reader: WireReader): void {
  const outer_end = reader.enter();
  while (reader.pos < reader.end) {
    const tag = reader.tag();
    if (tag === CookiesTag.cookies) checkFields(reader);
    else reader.skip(tag);
  }
  reader.end = outer_end;
}

function checkFields(reader: WireReader): void {
  const outer_end = reader.enter();
  while (reader.pos < reader.end) reader.skip(reader.tag());
  reader.end = outer_end;
}

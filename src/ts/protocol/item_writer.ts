/**
 * Encodes a producer's items as QItems. The bytes equal those of `encode('QItem', …)`, but this hot path allocates no
 * intermediate objects.
 */

import { varintBytes, writeVarint } from '../common/encoding/varint.js';
import { MetaTag, QItemTag } from './generated/types.js';
import { WIRE_CURSOR_NONE } from './limits.js';

/** The fields that a producer sets on a new item. */
export interface NewItem {
  readonly buffer: Uint8Array;
  readonly buffer_type: number;
  readonly consumer_group_ids: bigint;
  readonly pub_id: number;
  readonly topic_id: number;
  readonly handle_id: number;
  readonly uin: bigint;
  /** A uint32. */
  readonly hash: number;
  /** The enqueue time, in milliseconds since 1970. */
  readonly now_ms: number;
  readonly client_id: string;
  /** Encoded `Cookies`. */
  readonly user_cookies: Uint8Array;
}

/** Items are written into shared slabs of this size. A larger item gets a slab of its own. */
const SLAB_BYTES = 16 * 1024;
/** An upper bound on the size of an item without the contents of `buffer`, `client_id` and `user_cookies`. */
const FIELDS_BYTES_MAX = 256;
/** The maximum UTF-8 size of one UTF-16 code unit. */
const CHARACTER_BYTES_MAX = 3;

/** Scratch memory that splits a bigint into 32-bit halves without allocating. */
const u64 = new BigUint64Array(1);
const [LOW, HIGH] = new Uint8Array(new Uint32Array([1]).buffer)[0] === 1 ? [0, 1] : [1, 0];
const u32 = new Uint32Array(u64.buffer);

/**
 * Caches the encoding of the fields that items enqueued in the same millisecond usually share. These fields make up
 * most of an item's bytes apart from its payload.
 */
class CommonFields {
  readonly #now_ms: number;
  readonly #topic_id: number;
  readonly #pub_id: number;
  readonly #buffer_type: number;
  readonly #consumer_group_ids: bigint;
  /** The fields from `buffer_type` through `meta.topic_id`, with one byte reserved for the length of `meta`. */
  readonly first: Uint8Array;
  /** The offset of the content of `meta` within `first`. */
  readonly meta_at: number;
  /** `consumer_group_ids` and `pub_id`, which have the same tags in QItem and Meta. */
  readonly groups_and_pub: Uint8Array;
  /** `atime` and `atime_ms`, which also have the same tags in both messages. */
  readonly time: Uint8Array;

  constructor({ buffer_type, consumer_group_ids, pub_id, topic_id, now_ms }: NewItem) {
    this.#now_ms = now_ms;
    this.#topic_id = topic_id;
    this.#pub_id = pub_id;
    this.#buffer_type = buffer_type;
    this.#consumer_group_ids = consumer_group_ids;
    const bytes = new Uint8Array(FIELDS_BYTES_MAX);
    const groupsAndPub = (start: number): number =>
      int32Field(
        bytes,
        uint64Field(bytes, start, QItemTag.consumer_group_ids, consumer_group_ids),
        QItemTag.pub_id,
        pub_id,
      );
    const time = (start: number): number => {
      const at = writeVarint(bytes, writeVarint(bytes, start, QItemTag.atime), Math.floor(now_ms / 1000));
      return int32Field(bytes, at, QItemTag.atime_ms, now_ms % 1000);
    };
    let at = time(groupsAndPub(int32Field(bytes, 0, QItemTag.buffer_type, buffer_type)));
    at = int32Field(bytes, int32Field(bytes, at, QItemTag.count, 0), QItemTag.sys_cookies, 0);
    at = writeVarint(bytes, uint64Field(bytes, at, QItemTag.cursor_id, WIRE_CURSOR_NONE), QItemTag.meta);
    this.meta_at = at + 1;
    this.first = bytes.slice(0, int32Field(bytes, this.meta_at, MetaTag.topic_id, topic_id));
    this.groups_and_pub = bytes.slice(0, groupsAndPub(0));
    this.time = bytes.slice(0, time(0));
  }

  matches({ now_ms, topic_id, pub_id, buffer_type, consumer_group_ids }: NewItem): boolean {
    return (
      now_ms === this.#now_ms &&
      topic_id === this.#topic_id &&
      pub_id === this.#pub_id &&
      buffer_type === this.#buffer_type &&
      consumer_group_ids === this.#consumer_group_ids
    );
  }
}

let slab = Buffer.alloc(0);
let slab_end = 0;
let common: CommonFields | null = null;

/** Encodes an item. The result is a view into a shared slab, and later calls never overwrite it. */
export function writeItem(item: NewItem): Uint8Array {
  const { buffer, client_id, user_cookies } = item;
  const bytes_max = FIELDS_BYTES_MAX + buffer.length + client_id.length * CHARACTER_BYTES_MAX + user_cookies.length;
  if (slab.length - slab_end < bytes_max) {
    slab = Buffer.allocUnsafeSlow(Math.max(SLAB_BYTES, bytes_max));
    slab_end = 0;
  }
  if (!common?.matches(item)) common = new CommonFields(item);
  const bytes = slab;
  const start = slab_end;
  const first_at = bytesField(bytes, start, QItemTag.buffer, buffer);
  let at = int32Field(bytes, copy(bytes, first_at, common.first), MetaTag.handle_id, item.handle_id);
  at = copy(bytes, uint64Field(bytes, at, MetaTag.uin, item.uin), common.groups_and_pub);
  at = copy(bytes, writeVarint(bytes, writeVarint(bytes, at, MetaTag.hash), item.hash), common.time);
  at = textField(bytes, at, MetaTag.client_id, client_id);
  at = bytesField(bytes, at, MetaTag.user_cookies, user_cookies);
  slab_end = backfillLength(bytes, first_at + common.meta_at, at);
  return new Uint8Array(bytes.buffer, bytes.byteOffset + start, slab_end - start);
}

// Each function below writes at offset `start` and returns the offset after its output.

/**
 * Writes the length of the content in [start, end) in front of that content. The caller has reserved one byte for it.
 * If the length needs more bytes, the content is moved up.
 */
function backfillLength(target: Buffer, start: number, end: number): number {
  const length = end - start;
  const extra_bytes = varintBytes(length) - 1;
  if (extra_bytes > 0) target.copyWithin(start + extra_bytes, start, end);
  writeVarint(target, start - 1, length);
  return end + extra_bytes;
}

function textField(target: Buffer, start: number, tag: number, text: string): number {
  const at = writeVarint(target, start, tag);
  if (text === '') return writeVarint(target, at, 0);
  return backfillLength(target, at + 1, at + 1 + target.write(text, at + 1));
}

function bytesField(target: Uint8Array, start: number, tag: number, bytes: Uint8Array): number {
  const at = writeVarint(target, writeVarint(target, start, tag), bytes.length);
  return bytes.length === 0 ? at : copy(target, at, bytes);
}

function copy(target: Uint8Array, start: number, bytes: Uint8Array): number {
  target.set(bytes, start);
  return start + bytes.length;
}

/** Writes an int32 field. Protobuf sign-extends a negative value to ten bytes. */
function int32Field(target: Uint8Array, start: number, tag: number, value: number): number {
  const at = writeVarint(target, start, tag);
  return value >= 0 ? writeVarint(target, at, value) : writeVarint64(target, at, value >>> 0, 0xffff_ffff);
}

function uint64Field(target: Uint8Array, start: number, tag: number, value: bigint): number {
  u64[0] = value;
  return writeVarint64(target, writeVarint(target, start, tag), u32[LOW] ?? 0, u32[HIGH] ?? 0);
}

function writeVarint64(target: Uint8Array, start: number, low: number, high: number): number {
  let rest = low;
  let above = high;
  let at = start;
  while (above !== 0) {
    target[at] = (rest & 0x7f) | 0x80;
    at += 1;
    rest = ((rest >>> 7) | (above << 25)) >>> 0;
    above >>>= 7;
  }
  return writeVarint(target, at, rest);
}

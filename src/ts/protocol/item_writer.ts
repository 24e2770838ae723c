/** Writes the items of a producer as QItems: the same bytes as `encode('QItem', …)`, without an object for each part. */

import { MetaTag, QItemTag } from './generated/types.js';
import { writeVarint } from './varint.js';

/** What a new item consists of. */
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
  /** When it is enqueued, in milliseconds since 1970. */
  readonly now_ms: number;
  readonly client_id: string;
  /** Encoded `Cookies`. */
  readonly user_cookies: Uint8Array;
}

/** Items share memory of so many bytes; a larger one has its own. */
const SLAB_BYTES = 16 * 1024;
/** More than all other fields take together, and the lengths of `buffer`, `client_id` and `user_cookies`. */
const FIELDS_BYTES_MAX = 256;
/** Of a character in UTF-8. */
const CHARACTER_BYTES_MAX = 3;

const u64 = new BigUint64Array(1);
const [LOW, HIGH] = new Uint8Array(new Uint32Array([1]).buffer)[0] === 1 ? [0, 1] : [1, 0];
const u32 = new Uint32Array(u64.buffer);

/** The fields that items of one millisecond have in common as a rule, encoded: most of what is around their content. */
class CommonFields {
  readonly #now_ms: number;
  readonly #topic_id: number;
  readonly #pub_id: number;
  readonly #buffer_type: number;
  readonly #consumer_group_ids: bigint;
  /** From `buffer_type` to the first field of `meta`, with a byte for the length of that. */
  readonly first: Uint8Array;
  /** Where `meta` begins in there. */
  readonly meta_at: number;
  /** Of `meta`, as the next. */
  readonly groups_and_pub: Uint8Array;
  readonly time: Uint8Array;

  constructor({ buffer_type, consumer_group_ids, pub_id, topic_id, now_ms }: NewItem) {
    this.#now_ms = now_ms;
    this.#topic_id = topic_id;
    this.#pub_id = pub_id;
    this.#buffer_type = buffer_type;
    this.#consumer_group_ids = consumer_group_ids;
    const bytes = new Uint8Array(FIELDS_BYTES_MAX);
    const groupsAndPub = (start: number): number =>
      intField(bytes, bigField(bytes, start, QItemTag.consumer_group_ids, consumer_group_ids), QItemTag.pub_id, pub_id);
    const time = (start: number): number => {
      const at = wide(bytes, writeVarint(bytes, start, QItemTag.atime), Math.floor(now_ms / 1000));
      return intField(bytes, at, QItemTag.atime_ms, now_ms % 1000);
    };
    let at = time(groupsAndPub(intField(bytes, 0, QItemTag.buffer_type, buffer_type)));
    at = intField(bytes, intField(bytes, at, QItemTag.count, 0), QItemTag.sys_cookies, 0);
    at = writeVarint(bytes, bigField(bytes, at, QItemTag.cursor_id, 0xffff_ffff_ffff_ffffn), QItemTag.meta);
    this.meta_at = at + 1;
    this.first = bytes.slice(0, intField(bytes, this.meta_at, MetaTag.topic_id, topic_id));
    this.groups_and_pub = bytes.slice(0, groupsAndPub(0));
    this.time = bytes.slice(0, time(0));
  }

  areOf({ now_ms, topic_id, pub_id, buffer_type, consumer_group_ids }: NewItem): boolean {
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

/** The bytes of an item; nobody else writes to them. */
export function writeItem(item: NewItem): Uint8Array {
  const { buffer, client_id, user_cookies } = item;
  const bytes_max = FIELDS_BYTES_MAX + buffer.length + client_id.length * CHARACTER_BYTES_MAX + user_cookies.length;
  if (slab.length - slab_end < bytes_max) {
    slab = Buffer.allocUnsafeSlow(Math.max(SLAB_BYTES, bytes_max));
    slab_end = 0;
  }
  if (!common?.areOf(item)) common = new CommonFields(item);
  const bytes = slab;
  const start = slab_end;
  const first_at = bytesField(bytes, start, QItemTag.buffer, buffer);
  let at = intField(bytes, copy(bytes, first_at, common.first), MetaTag.handle_id, item.handle_id);
  at = copy(bytes, bigField(bytes, at, MetaTag.uin, item.uin), common.groups_and_pub);
  at = copy(bytes, writeVarint(bytes, writeVarint(bytes, at, MetaTag.hash), item.hash), common.time);
  at = textField(bytes, at, MetaTag.client_id, client_id);
  at = bytesField(bytes, at, MetaTag.user_cookies, user_cookies);
  slab_end = withLength(bytes, first_at + common.meta_at, at);
  return new Uint8Array(bytes.buffer, bytes.byteOffset + start, slab_end - start);
}

// All of the following write at a place, and return where they ended.

/** How long what is there already is, before it: one byte was left free for that. */
function withLength(target: Buffer, start: number, end: number): number {
  const length = end - start;
  let more = 0;
  for (let rest = length; rest >= 0x80; rest >>>= 7) more += 1;
  if (more > 0) target.copyWithin(start + more, start, end);
  writeVarint(target, start - 1, length);
  return end + more;
}

function textField(target: Buffer, start: number, tag: number, text: string): number {
  const at = writeVarint(target, start, tag);
  if (text === '') return writeVarint(target, at, 0);
  return withLength(target, at + 1, at + 1 + target.write(text, at + 1));
}

function bytesField(target: Uint8Array, start: number, tag: number, bytes: Uint8Array): number {
  const at = writeVarint(target, writeVarint(target, start, tag), bytes.length);
  return bytes.length === 0 ? at : copy(target, at, bytes);
}

function copy(target: Uint8Array, start: number, bytes: Uint8Array): number {
  target.set(bytes, start);
  return start + bytes.length;
}

/** An int32: negative ones take ten bytes, as the wire wants it. */
function intField(target: Uint8Array, start: number, tag: number, value: number): number {
  const at = writeVarint(target, start, tag);
  return value >= 0 ? writeVarint(target, at, value) : halves(target, at, value >>> 0, 0xffff_ffff);
}

function bigField(target: Uint8Array, start: number, tag: number, value: bigint): number {
  u64[0] = value;
  return halves(target, writeVarint(target, start, tag), u32[LOW] ?? 0, u32[HIGH] ?? 0);
}

/** A number up to 2^53. */
function wide(target: Uint8Array, start: number, value: number): number {
  return halves(target, start, value >>> 0, Math.floor(value / 0x1_0000_0000));
}

function halves(target: Uint8Array, start: number, low: number, high: number): number {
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

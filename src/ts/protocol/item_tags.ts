/** Tags of the fields of items, for those who read them by hand: proto/comm.proto. */
import { WireType } from './wire_reader.js';

const VARINT = WireType.VARINT;
const BYTES = WireType.BYTES;

export const ItemTag = {
  buffer: (6 << 3) | BYTES,
  buffer_type: (7 << 3) | VARINT,
  consumer_group_ids: (8 << 3) | VARINT,
  pub_id: (9 << 3) | VARINT,
  atime: (51 << 3) | VARINT,
  atime_ms: (52 << 3) | VARINT,
  count: (54 << 3) | VARINT,
  sys_cookies: (62 << 3) | BYTES,
  cursor_id: (101 << 3) | VARINT,
  meta: (201 << 3) | BYTES,
} as const;

export const MetaTag = {
  topic_id: (2 << 3) | VARINT,
  handle_id: (3 << 3) | VARINT,
  uin: (5 << 3) | VARINT,
  consumer_group_ids: (8 << 3) | VARINT,
  pub_id: (9 << 3) | VARINT,
  hash: (11 << 3) | VARINT,
  atime: (51 << 3) | VARINT,
  atime_ms: (52 << 3) | VARINT,
  client_id: (55 << 3) | BYTES,
  user_cookies: (61 << 3) | BYTES,
} as const;

/** The cookies of a list of them. */
export const COOKIES_TAG = (1 << 3) | BYTES;

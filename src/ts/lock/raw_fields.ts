/**
 * Keys and client ids as the bytes on the wire. The protocol declares them as strings, but C++ clients may put any bytes
 * there, and decoding those as UTF-8 would make different keys equal.
 */
import { isUtf8 } from 'node:buffer';
import protobuf from 'protobufjs/minimal.js';
import { encode } from '../protocol/messages.js';
import { WireReader, WireType } from '../protocol/wire_reader.js';
import { toWire } from './command.js';
import type { LockRecord } from './record.js';

/** Paths of protobuf field numbers. Every lock request has its key, or the message containing it, in field 3. */
export const READ_KEY = [3] as const;
export const WRITE_KEY = [3, 1] as const;
export const CLIENT_ID = [3, 3] as const;

/** The prefix of an escaped key. Unicode reserves U+FFFF for internal use, so no real text starts with it. */
const ESCAPE = '\uffff\0bytes:';

/** Reads a length-delimited field from a message that is known to be well-formed. A missing field is empty. */
export function rawField(message: Uint8Array, path: readonly number[]): Buffer {
  const bytes = find(message, path) ?? new Uint8Array(0);
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}

/** As in protobuf, the last occurrence counts, and occurrences of a sub-message are merged. */
function find(message: Uint8Array, [field, ...rest]: readonly number[]): Uint8Array | undefined {
  if (field === undefined) return message;
  const reader = new WireReader(message);
  let found: Uint8Array | undefined;
  while (reader.pos < reader.end) {
    const tag = reader.tag();
    if (tag === tagOf(field)) found = find(reader.content(), rest) ?? found;
    else reader.skip(tag);
  }
  return found;
}

/**
 * The string under which a key is stored. UTF-8 is stored as it is. Other bytes are escaped, because every release
 * decodes the keys in commands and checkpoints as UTF-8.
 *
 * Release 0.1.0 stores such a key as `text`, with replacement characters. While a replica of that release may lead, `mayEscape`
 * returns false, so that all replicas agree on the record.
 */
export function storedKey(key: Buffer, mayEscape: (text: string) => boolean): string {
  const text = key.toString();
  if (isUtf8(key) && !text.startsWith(ESCAPE)) return text;
  return mayEscape(text) ? ESCAPE + key.toString('base64') : text;
}

/** The length of a stored key on the wire, in bytes. */
export function wireKeyBytes(stored: string): number {
  return stored.startsWith(ESCAPE)
    ? Buffer.byteLength(stored.slice(ESCAPE.length), 'base64')
    : Buffer.byteLength(stored);
}

/**
 * Encodes a GetStringResponse or, with a null key, a GetLockInfoResponse, in which the C++ original omits the key.
 * The two messages have the same layout.
 */
export function recordResponse(key: Uint8Array | null, { version, value, lease_ms }: LockRecord): Uint8Array[] {
  const rest = { version: BigInt(version), value: Buffer.from(value, 'latin1'), lease_time_ms: toWire(lease_ms) };
  const info = Buffer.concat([...(key === null ? [] : [bytesField(1, key)]), encode('StringInfo', rest)]);
  return [bytesField(2, info), encode('GetStringResponse', { redirect_addr: {} })];
}

function bytesField(field: number, content: Uint8Array): Uint8Array {
  return protobuf.Writer.create().uint32(tagOf(field)).bytes(content).finish();
}

function tagOf(field: number): number {
  return field * 8 + WireType.BYTES;
}

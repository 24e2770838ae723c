/**
 * The snapshot format of one Paxos group's lock table. All integers are little-endian.
 *
 *   snapshot   version u16 | zero u16 | records u32 | time in ms u64 | counter u64 | records in order of creation
 *   record     flags u8 | key bytes u16 | value bytes u32 | version u64 | lease in ms u64 | expiry u64 | key | value
 *
 * A record holds one key and its value. The counter is the version of the newest write. Flag 1 marks a key that was
 * acquired with AcquireLock. A lease or expiry of 2^64 - 1 means never. Expired records are omitted.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { PhxError } from '../errors.js';
import { fromWire, toWire } from './command.js';
import { type LockGroupState, LockTable } from './lock_table.js';
import { encodedBytes, type LockRecord, RECORD_HEADER_BYTES } from './record.js';

const VERSION = 1;
const HEADER_BYTES = 24;
const FLAG_LOCK = 1;
/** Bytes encoded before yielding to the event loop. One part takes about a millisecond. */
const PART_BYTES_MAX = 256 * 1024;

/**
 * Encodes the table as of the call, one part per turn of the event loop. Writes may continue meanwhile: the list of
 * records is copied first, and a write never modifies an existing record.
 */
export async function encodeSnapshot(table: LockTable): Promise<Uint8Array[]> {
  const { time_ms, counter } = table;
  const records = table.all();
  const parts: Uint8Array[] = [new Uint8Array(0)];
  let count = 0;
  let next = 0;
  while (next < records.length) {
    const from = next;
    let bytes = 0;
    for (; next < records.length && bytes < PART_BYTES_MAX; next += 1) {
      const record = records[next];
      if (record !== undefined && record.expires_ms > time_ms) bytes += encodedBytes(record);
    }
    const part = Buffer.allocUnsafe(bytes);
    let at = 0;
    for (const record of records.slice(from, next)) {
      if (record.expires_ms <= time_ms) continue;
      at = writeRecord(part, at, record);
      count += 1;
    }
    parts.push(part);
    if (next < records.length) await nextTurn();
  }
  parts[0] = header(count, { time_ms, counter });
  return parts;
}

/** Decodes a snapshot. Throws LOG_FORMAT if a newer release wrote it, and LOG_CORRUPT if it is malformed. */
export function decodeSnapshot(bytes: Uint8Array): LockTable {
  const view = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const found = view.length < 2 ? 0 : view.readUInt16LE(0);
  if (found > VERSION) {
    throw new PhxError('LOG_FORMAT', `the lock snapshot has version ${found}: was it written by a newer release?`);
  }
  if (found !== VERSION || view.length < HEADER_BYTES) throw corrupt();
  const count = view.readUInt32LE(4);
  const state = { time_ms: Number(view.readBigUInt64LE(8)), counter: Number(view.readBigUInt64LE(16)) };
  const table = new LockTable(state);
  let at = HEADER_BYTES;
  for (let i = 0; i < count; i += 1) {
    if (at + RECORD_HEADER_BYTES > view.length) throw corrupt();
    const key_at = at + RECORD_HEADER_BYTES;
    const value_at = key_at + view.readUInt16LE(at + 1);
    const end = value_at + view.readUInt32LE(at + 3);
    if (end > view.length) throw corrupt();
    table.restore({
      is_lock: (view.readUInt8(at) & FLAG_LOCK) !== 0,
      version: Number(view.readBigUInt64LE(at + 7)),
      lease_ms: fromWire(view.readBigUInt64LE(at + 15)),
      expires_ms: fromWire(view.readBigUInt64LE(at + 23)),
      key: view.toString('utf8', key_at, value_at),
      value: view.toString('latin1', value_at, end),
    });
    at = end;
  }
  if (at !== view.length) throw corrupt();
  return table;
}

function header(count: number, { time_ms, counter }: LockGroupState): Uint8Array {
  const bytes = Buffer.alloc(HEADER_BYTES);
  bytes.writeUInt16LE(VERSION, 0);
  bytes.writeUInt32LE(count, 4);
  bytes.writeBigUInt64LE(BigInt(time_ms), 8);
  bytes.writeBigUInt64LE(BigInt(counter), 16);
  return bytes;
}

/** Returns the offset after the record. */
function writeRecord(bytes: Buffer, at: number, record: LockRecord): number {
  const { key, value, is_lock } = record;
  const key_at = at + RECORD_HEADER_BYTES;
  const key_bytes = bytes.write(key, key_at);
  bytes.writeUInt8(is_lock ? FLAG_LOCK : 0, at);
  bytes.writeUInt16LE(key_bytes, at + 1);
  bytes.writeUInt32LE(value.length, at + 3);
  bytes.writeBigUInt64LE(BigInt(record.version), at + 7);
  bytes.writeBigUInt64LE(toWire(record.lease_ms), at + 15);
  bytes.writeBigUInt64LE(toWire(record.expires_ms), at + 23);
  bytes.write(value, key_at + key_bytes, 'latin1');
  return key_at + key_bytes + value.length;
}

function corrupt(): PhxError {
  return new PhxError('LOG_CORRUPT', 'the lock snapshot in a checkpoint is malformed');
}

/** The hash functions of the C++ original. Routing depends on them, so their results must never change. */
import { crc32 as zlibCrc32 } from 'node:zlib';

const MULTIPLIER = 0xc6a4_a793_5bd1_e995n;
const SHIFT = 47n;

const scratch = new DataView(new ArrayBuffer(8));
const scratch_bytes = new Uint8Array(scratch.buffer);

/** The CRC-32 lookup table, for inputs so short that the overhead of calling zlib would dominate. */
const CRC_TABLE = Int32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte;
  for (let bit = 0; bit < 8; bit += 1) crc = (crc >>> 1) ^ ((crc & 1) === 1 ? 0xedb8_8320 : 0);
  return crc;
});

/** MurmurHash64A with a 64-bit seed. */
export function murmurHash64A(bytes: Uint8Array, seed: bigint): bigint {
  const { length } = bytes;
  const view = new DataView(bytes.buffer, bytes.byteOffset, length);
  let hash = u64(seed ^ u64(BigInt(length) * MULTIPLIER));
  const whole = length - (length % 8);
  for (let at = 0; at < whole; at += 8) hash = mixBlock(hash, view.getBigUint64(at, true));
  if (whole < length) {
    let tail = 0n;
    for (let at = length - 1; at >= whole; at -= 1) tail = (tail << 8n) | BigInt(view.getUint8(at));
    hash = u64((hash ^ tail) * MULTIPLIER);
  }
  return finish(hash);
}

/** The `uin` of a textual ordering key. It is never 0, which means "no key". */
export function uinOfKey(key: string): bigint {
  return murmurHash64A(Buffer.from(key, 'utf8'), 0n) || 1n;
}

/** MurmurHash64A of a little-endian int32. */
export function hashInt32(value: number, seed: bigint): bigint {
  const hash = u64(seed ^ u64(4n * MULTIPLIER));
  return finish(u64((hash ^ BigInt(value >>> 0)) * MULTIPLIER));
}

/** MurmurHash64A of a little-endian uint64. */
export function hashUint64(value: bigint, seed: bigint): bigint {
  return finish(mixBlock(u64(seed ^ u64(8n * MULTIPLIER)), value));
}

function mixBlock(hash: bigint, block: bigint): bigint {
  let mixed = u64(block * MULTIPLIER);
  mixed ^= mixed >> SHIFT;
  return u64((hash ^ u64(mixed * MULTIPLIER)) * MULTIPLIER);
}

function finish(hash: bigint): bigint {
  const mixed = u64((hash ^ (hash >> SHIFT)) * MULTIPLIER);
  return mixed ^ (mixed >> SHIFT);
}

function u64(value: bigint): bigint {
  return BigInt.asUintN(64, value);
}

/** The input size from which zlib is faster than the lookup table. */
const ZLIB_BYTES_MIN = 80;

/** CRC-32 as in zlib. `start` is the CRC of the preceding bytes. */
export function crc32(bytes: Uint8Array, start = 0): number {
  return bytes.length < ZLIB_BYTES_MIN ? crc32Short(bytes, bytes.length, start) : zlibCrc32(bytes, start);
}

/** Continues the CRC-32 `start` over a little-endian int32. */
export function crc32Int32(value: number, start: number): number {
  scratch.setInt32(0, value, true);
  return crc32Short(scratch_bytes, 4, start);
}

/** Continues the CRC-32 `start` over a little-endian uint64. */
export function crc32Uint64(value: bigint, start: number): number {
  scratch.setBigUint64(0, value, true);
  return crc32Short(scratch_bytes, 8, start);
}

function crc32Short(bytes: Uint8Array, length: number, start: number): number {
  let crc = ~start;
  for (let at = 0; at < length; at += 1) {
    crc = (crc >>> 8) ^ (CRC_TABLE[(crc ^ (bytes[at] ?? 0)) & 0xff] ?? 0);
  }
  return ~crc >>> 0;
}

/** Computes `Meta.hash`: the CRC-32 of the payload, the uin and the time in milliseconds. Nothing verifies it. */
export function itemHash(buffer: Uint8Array, uin: bigint, now_ms: number): number {
  const low = crc32Int32(now_ms | 0, crc32Uint64(uin, crc32(buffer)));
  return crc32Int32(Math.floor(now_ms / 2 ** 32), low);
}

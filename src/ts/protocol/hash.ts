import { crc32 as zlibCrc32 } from 'node:zlib';

const MULTIPLIER = 0xc6a4_a793_5bd1_e995n;
const SHIFT = 47n;

const scratch = new DataView(new ArrayBuffer(8));
const scratch_bytes = new Uint8Array(scratch.buffer);

/** Of each byte, for CRC-32 without a call of zlib, which would take longer than a few bytes do. */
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

/** MurmurHash64A over the four bytes of an int32, lowest first. */
export function hashInt32(value: number, seed: bigint): bigint {
  const hash = u64(seed ^ u64(4n * MULTIPLIER));
  return finish(u64((hash ^ BigInt(value >>> 0)) * MULTIPLIER));
}

/** MurmurHash64A over the eight bytes of a uint64, lowest first. */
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

/** From so many bytes on zlib is faster, its call included. */
const ZLIB_BYTES_MIN = 80;

/** CRC-32 as in zlib; `start` is the CRC of what comes before. */
export function crc32(bytes: Uint8Array, start = 0): number {
  return bytes.length < ZLIB_BYTES_MIN ? crc32Short(bytes, bytes.length, start) : zlibCrc32(bytes, start);
}

/** CRC-32 continued over the four bytes of an int32, lowest first. */
export function crc32Int32(value: number, start: number): number {
  scratch.setInt32(0, value, true);
  return crc32Short(scratch_bytes, 4, start);
}

/** CRC-32 continued over the eight bytes of a uint64, lowest first. */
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

/** The field `hash` of an item's meta: CRC-32 over buffer, uin and the time in milliseconds. Nothing depends on it. */
export function itemHash(buffer: Uint8Array, uin: bigint, now_ms: number): number {
  const low = crc32Int32(now_ms | 0, crc32Uint64(uin, crc32(buffer)));
  return crc32Int32(Math.floor(now_ms / 2 ** 32), low);
}

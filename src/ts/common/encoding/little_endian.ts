/**
 * Little-endian integers in byte arrays, for headers on hot paths. A `DataView` or a `BigInt` would be an allocation
 * for each header. The caller checks the bounds.
 */

const WORD = 2 ** 32;

/** Reads an unsigned 32-bit integer. */
export function readU32(bytes: Uint8Array, at: number): number {
  const low = (bytes[at] ?? 0) | ((bytes[at + 1] ?? 0) << 8) | ((bytes[at + 2] ?? 0) << 16);
  return low + (bytes[at + 3] ?? 0) * 2 ** 24;
}

/** Reads an unsigned 64-bit integer, which is exact below 2^53. */
export function readU64(bytes: Uint8Array, at: number): number {
  return readU32(bytes, at + 4) * WORD + readU32(bytes, at);
}

/** Writes the lowest 32 bits of a number's integer part. */
export function writeU32(bytes: Uint8Array, at: number, value: number): void {
  bytes[at] = value;
  bytes[at + 1] = value >>> 8;
  bytes[at + 2] = value >>> 16;
  bytes[at + 3] = value >>> 24;
}

/** Writes the integer part of a number from 0 to 2^53 as 64 bits. */
export function writeU64(bytes: Uint8Array, at: number, value: number): void {
  writeU32(bytes, at, value);
  writeU32(bytes, at + 4, value / WORD);
}

/** CRC-32C (Castagnoli) with the slicing-by-8 algorithm: eight independent table lookups per eight bytes. */

const POLYNOMIAL_REFLECTED = 0x82f63b78;
const SLICES = 8;
/** For shorter inputs, creating a DataView costs more than it saves. */
const VIEW_BYTES_MIN = 64;

const TABLE = makeTable();

function makeTable(): Int32Array {
  const slices = new Int32Array(SLICES * 256);
  for (let byte = 0; byte < 256; byte++) {
    let crc = byte;
    for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? (crc >>> 1) ^ POLYNOMIAL_REFLECTED : crc >>> 1;
    slices[byte] = crc;
  }
  for (let slice = 1; slice < SLICES; slice++) {
    for (let byte = 0; byte < 256; byte++) {
      const previous = slices[(slice - 1) * 256 + byte] ?? 0;
      slices[slice * 256 + byte] = (previous >>> 8) ^ (slices[previous & 0xff] ?? 0);
    }
  }
  return slices;
}

/**
 * CRC-32C of bytes[start, end), continuing from `crc`: crc32c(ab) = crc32c(b, …, crc32c(a)).
 *
 * @returns an unsigned 32-bit number
 */
export function crc32c(bytes: Uint8Array, start = 0, end = bytes.length, crc = 0): number {
  if (end - start >= VIEW_BYTES_MIN) {
    return crc32cOfView(new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength), start, end, crc);
  }
  let state = ~crc;
  for (let at = start; at < end; at++) state = (state >>> 8) ^ (TABLE[(state ^ (bytes[at] ?? 0)) & 0xff] ?? 0);
  return ~state >>> 0;
}

/** Like `crc32c`, for callers that already have a DataView. Creating one costs as much as dozens of input bytes. */
export function crc32cOfView(view: DataView, start: number, end: number, crc = 0): number {
  let state = ~crc;
  let at = start;
  for (; at + 8 <= end; at += 8) {
    const low = view.getInt32(at, true) ^ state;
    const high = view.getInt32(at + 4, true);
    state =
      (TABLE[1792 + (low & 0xff)] ?? 0) ^
      (TABLE[1536 + ((low >>> 8) & 0xff)] ?? 0) ^
      (TABLE[1280 + ((low >>> 16) & 0xff)] ?? 0) ^
      (TABLE[1024 + (low >>> 24)] ?? 0) ^
      (TABLE[768 + (high & 0xff)] ?? 0) ^
      (TABLE[512 + ((high >>> 8) & 0xff)] ?? 0) ^
      (TABLE[256 + ((high >>> 16) & 0xff)] ?? 0) ^
      (TABLE[high >>> 24] ?? 0);
  }
  for (; at < end; at++) state = (state >>> 8) ^ (TABLE[(state ^ view.getUint8(at)) & 0xff] ?? 0);
  return ~state >>> 0;
}

/** Continues `crc` with the four little-endian bytes of `value`. */
export function crc32cU32(value: number, crc: number): number {
  const low = value ^ ~crc;
  const state =
    (TABLE[768 + (low & 0xff)] ?? 0) ^
    (TABLE[512 + ((low >>> 8) & 0xff)] ?? 0) ^
    (TABLE[256 + ((low >>> 16) & 0xff)] ?? 0) ^
    (TABLE[low >>> 24] ?? 0);
  return ~state >>> 0;
}

/** The top bytes of the first 256 table entries are all different. This maps each of them to its index. */
const INDEX_BY_TOP_BYTE = new Uint8Array(256);
for (let byte = 0; byte < 256; byte++) INDEX_BY_TOP_BYTE[(TABLE[byte] ?? 0) >>> 24] = byte;

/**
 * Undoes one byte of the CRC computation. `difference` is the XOR of the checksums of two messages that end with the
 * same byte. Returns the XOR of their checksums without that byte.
 */
export function crc32cRewind(difference: number): number {
  const index = INDEX_BY_TOP_BYTE[difference >>> 24] ?? 0;
  return ((difference ^ (TABLE[index] ?? 0)) << 8) | index;
}

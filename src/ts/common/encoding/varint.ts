/** Writes protobuf varints for the hand-written encoders. Values are integers from 0 to 2^53 - 1. */

/** Bit shifts truncate to 32 bits, so larger values are reduced by division, which is slower. */
const UINT32_MAX = 0xffff_ffff;

/** Writes `value` at offset `start` and returns the offset after it. */
export function writeVarint(target: Uint8Array, start: number, value: number): number {
  let at = start;
  let rest = value;
  while (rest >= 0x80) {
    target[at] = (rest & 0x7f) | 0x80;
    rest = rest > UINT32_MAX ? Math.floor(rest / 0x80) : rest >>> 7;
    at += 1;
  }
  target[at] = rest;
  return at + 1;
}

/** Returns the number of bytes that `writeVarint` writes for `value`. */
export function varintBytes(value: number): number {
  if (value < 0x80) return 1;
  const bits = value > UINT32_MAX ? 64 - Math.clz32(value / 2 ** 32) : 32 - Math.clz32(value);
  return ((bits + 6) / 7) | 0;
}

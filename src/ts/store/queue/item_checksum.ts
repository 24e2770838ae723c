/**
 * A checksum of an item's bytes, cheap enough for every Add on every replica: in JavaScript, because a call into zlib or the
 * addon costs more than the bytes of a usual item (docs/optimisations.md). Four lanes of 32 bits take four bytes each in turn.
 * Every step is a bijection of its lane, so a change within any four bytes always shows.
 */

const LANE_BYTES = 4;
const ROUND_BYTES = 4 * LANE_BYTES;
const PRIME_A = 0x9e37_79b1;
const PRIME_B = 0x85eb_ca6b;
const PRIME_C = 0xc2b2_ae35;
const PRIME_D = 0x27d4_eb2f;

/** The same bytes as a view, which reads four of them at once: made once for all items that lie in them. */
export function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

/** Checksum of the bytes from `start` to before `end`, as a signed 32-bit integer. */
export function itemChecksum(view: DataView, start: number, end: number): number {
  let a = end - start;
  let b = PRIME_B | 0;
  let c = PRIME_C | 0;
  let d = PRIME_D | 0;
  let at = start;
  for (const stop = end - ROUND_BYTES; at <= stop; at += ROUND_BYTES) {
    a = step(a ^ view.getInt32(at, true), PRIME_A);
    b = step(b ^ view.getInt32(at + LANE_BYTES, true), PRIME_B);
    c = step(c ^ view.getInt32(at + 2 * LANE_BYTES, true), PRIME_C);
    d = step(d ^ view.getInt32(at + 3 * LANE_BYTES, true), PRIME_D);
  }
  for (const stop = end - LANE_BYTES; at <= stop; at += LANE_BYTES) a = step(a ^ view.getInt32(at, true), PRIME_A);
  for (; at < end; at += 1) b = step(b ^ view.getUint8(at), PRIME_B);
  return step(step(step(a ^ ((b << 7) | (b >>> 25)), PRIME_A) ^ c, PRIME_B) ^ d, PRIME_C);
}

function step(lane: number, prime: number): number {
  const mixed = Math.imul(lane, prime);
  return mixed ^ (mixed >>> 15);
}

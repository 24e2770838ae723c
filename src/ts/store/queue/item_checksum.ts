/**
 * A checksum of an item's bytes, cheap enough for every Add on every replica: in JavaScript, because a call into zlib or the
 * addon costs more than the bytes of a usual item (docs/optimisations.md). Four lanes of 32 bits take four bytes each in turn.
 * Every step is a bijection of its lane, so a change within any four bytes always shows.
 */

const lane_bytes = 4;
const round_bytes = 4 * lane_bytes;
const prime_a = 0x9e37_79b1;
const prime_b = 0x85eb_ca6b;
const prime_c = 0xc2b2_ae35;
const prime_d = 0x27d4_eb2f;

/** The same bytes as a view, which reads four of them at once: made once for all items that lie in them. */
export function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

/** Checksum of the bytes from `start` to before `end`, as a signed 32-bit integer. */
export function itemChecksum(view: DataView, start: number, end: number): number {
  let a = end - start;
  let b = prime_b | 0;
  let c = prime_c | 0;
  let d = prime_d | 0;
  let at = start;
  for (const stop = end - round_bytes; at <= stop; at += round_bytes) {
    a = step(a ^ view.getInt32(at, true), prime_a);
    b = step(b ^ view.getInt32(at + lane_bytes, true), prime_b);
    c = step(c ^ view.getInt32(at + 2 * lane_bytes, true), prime_c);
    d = step(d ^ view.getInt32(at + 3 * lane_bytes, true), prime_d);
  }
  for (const stop = end - lane_bytes; at <= stop; at += lane_bytes) a = step(a ^ view.getInt32(at, true), prime_a);
  for (; at < end; at += 1) b = step(b ^ view.getUint8(at), prime_b);
  return step(step(step(a ^ ((b << 7) | (b >>> 25)), prime_a) ^ c, prime_b) ^ d, prime_c);
}

function step(lane: number, prime: number): number {
  const mixed = Math.imul(lane, prime);
  return mixed ^ (mixed >>> 15);
}

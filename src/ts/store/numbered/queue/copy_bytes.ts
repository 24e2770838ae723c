/** Up to this length, a loop is faster than creating two views and calling `set`, and it allocates nothing. */
const LOOP_BYTES_MAX = 512;
const WORD_BYTES = 4;
const STEP_BYTES = 4 * WORD_BYTES;

/** Copies the bytes [start, end) of `source` to offset `to` of `target`. Returns the offset after the copy. */
export function copyBytes(target: DataView, to: number, source: DataView, start: number, end: number): number {
  const length = end - start;
  if (length > LOOP_BYTES_MAX) {
    part(target, to, length).set(part(source, start, length));
    return to + length;
  }
  let from = start;
  let at = to;
  for (const stop = end - STEP_BYTES; from <= stop; from += STEP_BYTES, at += STEP_BYTES) {
    target.setInt32(at, source.getInt32(from, true), true);
    target.setInt32(at + WORD_BYTES, source.getInt32(from + WORD_BYTES, true), true);
    target.setInt32(at + 2 * WORD_BYTES, source.getInt32(from + 2 * WORD_BYTES, true), true);
    target.setInt32(at + 3 * WORD_BYTES, source.getInt32(from + 3 * WORD_BYTES, true), true);
  }
  for (const stop = end - WORD_BYTES; from <= stop; from += WORD_BYTES, at += WORD_BYTES) {
    target.setInt32(at, source.getInt32(from, true), true);
  }
  for (; from < end; from += 1, at += 1) target.setUint8(at, source.getUint8(from));
  return at;
}

function part({ buffer, byteOffset }: DataView, start: number, length: number): Uint8Array {
  return new Uint8Array(buffer, byteOffset + start, length);
}

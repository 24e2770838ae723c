/** Decodes short texts that recur in every message, such as the names of headers, without a call into Node.js. */

const TEXT_BYTES_MAX = 40;
/** A power of two. */
const SLOTS = 256;
/** ASCII texts, by a hash of their length and three of their bytes. A new text replaces the one in its slot. */
const RECENT: string[] = Array.from({ length: SLOTS }, () => '');

/** Returns the text in a range of bytes, or undefined if it is empty, long or not ASCII. */
export function recentText(bytes: Buffer, start: number, end: number): string | undefined {
  const length = end - start;
  if (length === 0 || length > TEXT_BYTES_MAX) return undefined;
  const sample = 7 * (bytes[start] ?? 0) + 29 * (bytes[start + (length >> 1)] ?? 0) + 101 * (bytes[end - 1] ?? 0);
  const slot = (length + sample) & (SLOTS - 1);
  const known = RECENT[slot] ?? '';
  let same = 0;
  if (known.length === length) while (same < length && known.charCodeAt(same) === bytes[start + same]) same += 1;
  if (same === length) return known;
  for (let at = start; at < end; at += 1) if ((bytes[at] ?? 0) >= 0x80) return undefined;
  const text = bytes.toString('latin1', start, end);
  RECENT[slot] = text;
  return text;
}

/**
 * Masks the payloads of WebSocket frames four bytes at a time. The bundle of ws calls these functions in place of its
 * optional addon, without which it would loop over single bytes.
 */
import { viewOf } from '../../common/encoding/data_view.js';

/** For fewer bytes, making the views costs more than it saves. */
const VIEWED_BYTES_MIN = 256;

/** Writes `length` masked bytes of `source` to `output`, from `offset` on. */
export function mask(source: Uint8Array, key: Uint8Array, output: Uint8Array, offset: number, length: number): void {
  let at = 0;
  if (length >= VIEWED_BYTES_MIN) {
    const [from, to, word] = [viewOf(source), viewOf(output), viewOf(key).getInt32(0, true)];
    for (; at + 4 <= length; at += 4) to.setInt32(offset + at, from.getInt32(at, true) ^ word, true);
  }
  for (; at < length; at += 1) output[offset + at] = (source[at] ?? 0) ^ (key[at & 3] ?? 0);
}

/** Unmasks a payload in place. */
export function unmask(payload: Uint8Array, key: Uint8Array): void {
  mask(payload, key, payload, 0, payload.length);
}

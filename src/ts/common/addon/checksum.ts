/** zlib's CRC-32, used for peer frames, the checksum chain of chosen values, and checkpoints. */
import { crc32 as portableCrc32 } from 'node:zlib';
import { nativeInUse } from './loader.js';

/** From this size on, the Rust addon is faster than zlib, by up to seven times. */
const NATIVE_BYTES_MIN = 512;

/** Computes the CRC-32 of `bytes`. Pass the checksum of the preceding bytes as `before` to continue it. */
export function crc32(bytes: Uint8Array, before = 0): number {
  const native = bytes.length < NATIVE_BYTES_MIN ? null : nativeInUse();
  return native === null ? portableCrc32(bytes, before) : native.crc32(bytes, before);
}

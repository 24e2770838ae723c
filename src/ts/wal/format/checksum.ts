/** The CRC-32 of zlib: of frames between replicas, of the chain of values, and of checkpoints, which are on disks. */
import { crc32 as portableCrc32 } from 'node:zlib';
import { nativeInUse } from '../native_binding.js';

/** From so many bytes on the addon is faster, by up to seven times. */
const NATIVE_BYTES_MIN = 512;

/** Continued from `before`, that of the bytes before these. */
export function crc32(bytes: Uint8Array, before = 0): number {
  const native = bytes.length < NATIVE_BYTES_MIN ? null : nativeInUse();
  return native === null ? portableCrc32(bytes, before) : native.crc32(bytes, before);
}

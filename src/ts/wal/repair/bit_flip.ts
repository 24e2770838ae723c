/**
 * Error correction with CRC-32C. The checksum is linear, so the XOR of the stored and the computed checksum (the
 * syndrome) depends only on which bits are wrong. Below 256 MiB every single bit has a unique syndrome, and no even
 * number of wrong bits produces the syndrome of a single bit. Arbitrary damage to a message of n bits resembles a
 * single flipped bit with a probability of n / 2^32.
 */
import { crc32cRewind } from '../format/crc32c.js';

/** The Hamming distance of CRC-32C is 4 up to 2^31 - 33 bits. Syndromes repeat in longer messages. */
const MESSAGE_BYTES_MAX = 2 ** 28 - 8;

/** One bit of a message. */
export interface Bit {
  /** Index of the byte. */
  readonly at: number;
  readonly mask: number;
}

/**
 * Finds the single flipped bit that explains a syndrome, or returns null. If the returned `at` is `message_bytes` or
 * more, the bit lies in the little-endian checksum that follows the message.
 */
export function findFlippedBit(syndrome: number, message_bytes: number): Bit | null {
  if (syndrome === 0 || message_bytes > MESSAGE_BYTES_MAX) return null;
  if (isOneBit(syndrome)) {
    const bit = 31 - Math.clz32(syndrome);
    return { at: message_bytes + (bit >> 3), mask: 1 << (bit & 7) };
  }
  let difference = syndrome;
  for (let at = message_bytes - 1; at >= 0; at--) {
    difference = crc32cRewind(difference);
    if (difference >>> 8 === 0 && isOneBit(difference)) return { at, mask: difference };
  }
  return null;
}

/** The u32 to XOR into a message, `distance` bytes before its end, so that its checksum changes by `syndrome`. */
export function wordForSyndrome(syndrome: number, distance: number): number {
  let difference = syndrome;
  for (let byte = 0; byte < distance; byte++) difference = crc32cRewind(difference);
  return difference >>> 0;
}

/** Whether exactly one bit of a 32-bit number is set. */
export function isOneBit(value: number): boolean {
  return value !== 0 && (value & (value - 1)) === 0;
}

/**
 * Corrects a single flipped bit in a record's body by means of its checksum, if the risk of a wrong correction is
 * acceptable.
 */

import { crc32c } from '../format/crc32c.js';
import { EngineKind, RECORD_HEADER_BYTES, type RecordHeader } from '../format/format.js';
import { findFlippedBit } from './bit_flip.js';

/** In a body of this size, wider damage resembles a single flipped bit in one of 131,072 cases. */
const SMALL_BODY_BYTES_MAX = 4096;
const SECTOR_BYTES = 512;

/**
 * Selects the bodies that may be corrected. The risk of mistaking wider damage for one flipped bit is 0.2 % per MiB.
 *
 * - `small`: bodies up to SMALL_BODY_BYTES_MAX in which no sector appears erased. Other bodies are better
 *   replaced with an intact copy.
 * - `last_resort`: for when no intact copy exists. All small bodies, and large ones in which no sector appears erased.
 * - `verified_later`: any size, because the reader of the body verifies a second, independent checksum.
 */
export type CorrectionPolicy = 'small' | 'last_resort' | 'verified_later';

/** Returns the record's original bytes, or null. `record` lies at `offset` of its segment; `header` is intact. */
export function correctRecord(
  record: Buffer,
  offset: number,
  header: RecordHeader,
  policy: CorrectionPolicy,
): Buffer | null {
  const { kind, body_bytes, body_crc } = header;
  const body_end = RECORD_HEADER_BYTES + body_bytes;
  // Padding is always zero, and so is the body of a filler record (kind `mark`).
  const corrected = Buffer.from(record).fill(0, kind === EngineKind.mark ? RECORD_HEADER_BYTES : body_end);
  const syndrome = crc32c(corrected, RECORD_HEADER_BYTES, body_end) ^ body_crc;
  if (syndrome === 0) return corrected;
  const is_small = body_bytes <= SMALL_BODY_BYTES_MAX;
  if (!is_small && policy === 'small') return null;
  const bit = findFlippedBit(syndrome, body_bytes);
  // The body's checksum lies in the intact header, so the flipped bit cannot be there.
  if (bit === null || bit.at >= body_bytes) return null;
  const at = RECORD_HEADER_BYTES + bit.at;
  corrected.writeUInt8(corrected.readUInt8(at) ^ bit.mask, at);
  if (policy === 'verified_later' || (is_small && policy === 'last_resort')) return corrected;
  return mayBeErased(corrected.subarray(0, body_end), offset, at) ? null : corrected;
}

/**
 * Whether an erased sector, the most common kind of wide damage, could be the real cause of the checksum mismatch. Any
 * blank sector (all 0x00 or all 0xff) is suspect, although items may legitimately contain such sectors. The exception
 * is a sector that the correction itself makes blank: a wrong correction would hardly do that, so the correction is
 * trusted.
 */
function mayBeErased(record: Buffer, offset: number, corrected_at: number): boolean {
  let has_blank = false;
  for (let at = SECTOR_BYTES - (offset % SECTOR_BYTES); at < record.length; at += SECTOR_BYTES) {
    const sector = record.subarray(at, at + SECTOR_BYTES);
    if (sector.length < SECTOR_BYTES || !isBlank(sector)) continue;
    if (corrected_at >= at && corrected_at < at + SECTOR_BYTES) return false;
    has_blank = true;
  }
  return has_blank;
}

function isBlank(sector: Buffer): boolean {
  return sector.every((byte) => byte === 0) || sector.every((byte) => byte === 0xff);
}

/**
 * Finds the damage in a segment file, and reconstructs damaged headers where their checksum allows it. Each record
 * header holds a link, which is the checksum of the previous header. A full segment ends with a seal record.
 */

import { crc32c, crc32cU32 } from '../format/crc32c.js';
import {
  EngineKind,
  emptyHeader,
  encodeSegmentHeader,
  RECORD_HEADER_BYTES,
  type RecordHeader,
  readRecordHeader,
  readSegmentHeader,
  recordBytes,
  SEGMENT_HEADER_BYTES,
  segmentSeed,
} from '../format/format.js';
import { findFlippedBit, isOneBit } from './bit_flip.js';

const WINDOW_BYTES = 1024 * 1024;
/** Offsets in a record header. */
const LINK_AT = 24;
const HEADER_CRC_AT = 36;

/** A range of a segment file. */
export interface Span {
  readonly offset: number;
  readonly end: number;
}

/** A damaged record or segment header. `bytes` is the header as it was written. */
export interface DamagedHeader extends Span {
  readonly type: 'header';
  readonly bytes: Buffer;
}

/** A record whose header is intact and whose body or padding is not. */
export interface DamagedBody extends Span {
  readonly type: 'body';
  readonly kind: number;
  readonly group: number;
  readonly instance: number;
}

/** A range of lost records, none of whose headers can be read or corrected. */
export interface Hole extends Span {
  readonly type: 'hole';
  /** Checksum of the header before the hole. */
  readonly link: number;
  /** The link of the record after the hole. 'seal': the hole includes the seal. Null: no record follows yet. */
  readonly next_link: number | 'seal' | null;
}

/** Unrepairable damage: a record with a broken link, or a segment header whose reconstruction is unconfirmed. */
interface OtherDamage extends Span {
  readonly type: 'other';
}

/** A damaged range of a segment, classified by how it can be repaired. */
export type Damage = DamagedHeader | DamagedBody | Hole | OtherDamage;

/** A segment file and how to check it. */
export interface SegmentToCheck {
  readonly identity: Uint8Array;
  readonly segment: number;
  readonly size_bytes: number;
  /** All records before this offset were durable. Infinite for a sealed segment. */
  readonly durable_end: number;
  /** 'all' checks every durable byte. 'headers' skips entry and state bodies, and continues past `durable_end`. */
  readonly scope: 'all' | 'headers';
  /** Fills `target` and returns the bytes read, fewer only at the end of the file. */
  readonly read: (target: Uint8Array, position: number) => Promise<number>;
}

/**
 * Yields the damage of a segment in the order of the file. Yields nothing for a segment of another log.
 *
 * @throws PhxError LOG_FORMAT if newer software wrote the segment, and whatever `read` throws
 */
export async function* checkSegment(file: SegmentToCheck): AsyncGenerator<Damage, void, undefined> {
  const { identity, segment, size_bytes, durable_end, scope } = file;
  const seed = segmentSeed(identity, segment);
  const window = new Window(file);
  await window.load(0);
  const found = readSegmentHeader(window.bytes);
  if (found === null) yield segmentHeaderDamage(file, window.bytes, seed);
  else if (!found.identity.equals(identity) || found.segment !== segment) return;

  const header = emptyHeader();
  let offset = SEGMENT_HEADER_BYTES;
  let link = seed;
  while (offset < durable_end || scope === 'headers') {
    if (!window.has(offset, RECORD_HEADER_BYTES)) await window.load(offset);
    if (!readRecordHeader(window.bytes, offset - window.start, offset, seed, header)) {
      const bytes = correctHeader(window.view(offset, RECORD_HEADER_BYTES), offset, seed, link);
      if (bytes === null || !readRecordHeader(bytes, 0, offset, seed, header)) {
        // Past the durable position this is the end of the log or a torn write, which the engine handles.
        if (offset >= durable_end) return;
        const end = await findHeader(
          window,
          offset + RECORD_HEADER_BYTES,
          Math.min(durable_end, size_bytes),
          seed,
          header,
        );
        if (end === null) {
          const next_link = Number.isFinite(durable_end) ? null : 'seal';
          yield { type: 'hole', offset, end: Math.min(durable_end, size_bytes), link, next_link };
          return;
        }
        yield { type: 'hole', offset, end, link, next_link: header.link };
        offset = end;
        link = header.link;
        continue;
      }
      yield { type: 'header', offset, end: offset + RECORD_HEADER_BYTES, bytes };
    }
    const { kind, group, instance } = header;
    const end = offset + recordBytes(header.body_bytes);
    if (header.link !== link) {
      if (offset >= durable_end) return;
      yield { type: 'other', offset, end };
    }
    if (kind === EngineKind.seal) return;
    if (offset < durable_end && (scope === 'all' || kind === EngineKind.mark)) {
      const is_intact = window.has(offset, end - offset)
        ? isBodyIntact(window.view(offset, end - offset), header)
        : await isLongBodyIntact(window, offset, header);
      if (!is_intact) yield { type: 'body', offset, end, kind, group, instance };
    }
    offset = end;
    link = header.header_crc;
  }
}

/** Flips one bit of a header back, or returns null. The 32-bit link to the previous record must confirm the result. */
function correctHeader(damaged: Buffer, offset: number, seed: number, link: number): Buffer | null {
  if (damaged.length < RECORD_HEADER_BYTES) return null;
  const syndrome = crc32c(damaged, 0, HEADER_CRC_AT, crc32cU32(offset, seed)) ^ damaged.readUInt32LE(HEADER_CRC_AT);
  const bit = findFlippedBit(syndrome, HEADER_CRC_AT);
  if (bit === null) return null;
  const bytes = Buffer.from(damaged);
  bytes.writeUInt8(bytes.readUInt8(bit.at) ^ bit.mask, bit.at);
  return bytes.readUInt32LE(LINK_AT) === link ? bytes : null;
}

/**
 * Rebuilds a segment header from the identity, id and size. The checksums of the records are seeded with the identity
 * and the id, so a valid first record confirms both.
 */
function segmentHeaderDamage({ identity, segment, size_bytes }: SegmentToCheck, start: Buffer, seed: number): Damage {
  const bytes = encodeSegmentHeader(identity, segment, size_bytes);
  const span = { offset: 0, end: SEGMENT_HEADER_BYTES };
  if (start.length < SEGMENT_HEADER_BYTES) return { type: 'other', ...span };
  const differences = bytes.map((byte, at) => byte ^ start.readUInt8(at)).filter((byte) => byte !== 0);
  const is_confirmed =
    (differences.length === 1 && differences.every(isOneBit)) ||
    readRecordHeader(start, SEGMENT_HEADER_BYTES, SEGMENT_HEADER_BYTES, seed, emptyHeader());
  return is_confirmed ? { type: 'header', bytes, ...span } : { type: 'other', ...span };
}

/** Finds the first valid header from `from` through `through` and decodes it into `header`. Returns its offset. */
async function findHeader(
  window: Window,
  from: number,
  through: number,
  seed: number,
  header: RecordHeader,
): Promise<number | null> {
  for (let offset = from; offset <= through; offset += 8) {
    if (!window.has(offset, RECORD_HEADER_BYTES)) await window.load(offset);
    if (!window.has(offset, RECORD_HEADER_BYTES)) break;
    if (readRecordHeader(window.bytes, offset - window.start, offset, seed, header)) return offset;
  }
  return null;
}

function isBodyIntact(record: Buffer, { body_bytes, body_crc }: RecordHeader): boolean {
  const body_end = RECORD_HEADER_BYTES + body_bytes;
  return crc32c(record, RECORD_HEADER_BYTES, body_end) === body_crc && isZero(record.subarray(body_end));
}

/** Like `isBodyIntact`, for a record that extends beyond the window. */
async function isLongBodyIntact(
  window: Window,
  offset: number,
  { body_bytes, body_crc }: RecordHeader,
): Promise<boolean> {
  const body_end = offset + RECORD_HEADER_BYTES + body_bytes;
  let crc = 0;
  for (let at = offset + RECORD_HEADER_BYTES; at < body_end; ) {
    if (!window.has(at, 1)) await window.load(at);
    const part = window.view(at, body_end - at);
    if (part.length === 0) return false;
    crc = crc32c(part, 0, part.length, crc);
    at += part.length;
  }
  const padding_bytes = offset + recordBytes(body_bytes) - body_end;
  if (!window.has(body_end, padding_bytes)) await window.load(body_end);
  return crc === body_crc && window.has(body_end, padding_bytes) && isZero(window.view(body_end, padding_bytes));
}

function isZero(bytes: Uint8Array): boolean {
  return bytes.every((byte) => byte === 0);
}

/** A sliding window over the segment file: the part that is currently in memory. */
class Window {
  start = 0;
  bytes: Buffer = Buffer.alloc(0);
  readonly #file: SegmentToCheck;
  readonly #memory: Buffer;
  /**
   * Reads stop at this offset. An O_DIRECT read beyond the durable records would make the kernel flush the engine's
   * pending writes.
   */
  readonly #end: number;

  constructor(file: SegmentToCheck) {
    this.#file = file;
    const checked_end = Math.max(file.durable_end, SEGMENT_HEADER_BYTES) + RECORD_HEADER_BYTES;
    this.#end = file.scope === 'all' ? Math.min(checked_end, file.size_bytes) : file.size_bytes;
    this.#memory = Buffer.allocUnsafeSlow(Math.min(WINDOW_BYTES, this.#end));
  }

  has(offset: number, length: number): boolean {
    return offset >= this.start && offset + length <= this.start + this.bytes.length;
  }

  /** Up to `length` bytes from `offset` on, valid until the next `load`. */
  view(offset: number, length: number): Buffer {
    return this.bytes.subarray(offset - this.start, offset - this.start + length);
  }

  async load(offset: number): Promise<void> {
    const target = this.#memory.subarray(0, Math.max(0, this.#end - offset));
    this.bytes = target.subarray(0, await this.#file.read(target, offset));
    this.start = offset;
  }
}

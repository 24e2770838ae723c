/**
 * This folder encodes, decodes and scans the files of the log (docs/internals/on-disk-format.md). This file covers
 * segment headers, record headers and file names. All numbers are little-endian.
 */
import { assert, PhxError } from '../../errors.js';
import { RecordKind } from '../engine.js';
import { crc32c, crc32cOfView, crc32cU32 } from './crc32c.js';

/** The format version that is written. */
export const FORMAT_VERSION = 2;
/** Oldest version that is still read. */
const FORMAT_VERSION_MIN = 1;
export const IDENTITY_BYTES = 16;

/** The header fills a whole block, so that a torn write of a record cannot damage it. Records start after it. */
export const SEGMENT_HEADER_BYTES = 4096;
const SEGMENT_HEADER_USED_BYTES = 56;
const SEGMENT_HEADER_PADDING = Buffer.alloc(SEGMENT_HEADER_BYTES - SEGMENT_HEADER_USED_BYTES);
const SEGMENT_MAGIC = Buffer.from('PHXQWAL\n', 'latin1');

/** The smallest unit that the disk writes. */
export const BLOCK_BYTES = 4096;

/** Bytes of the blocks that a write from `start` to `end` touches. */
export function blockBytes(start: number, end: number): number {
  return (Math.ceil(end / BLOCK_BYTES) - Math.floor(start / BLOCK_BYTES)) * BLOCK_BYTES;
}

export const SEGMENT_BYTES_DEFAULT = 32 * 1024 * 1024;
export const SEGMENT_BYTES_MIN = 8 * 1024;
export const SEGMENT_BYTES_MAX = 1024 * 1024 * 1024;
const SEGMENT_ID_MAX = 0xffff_ffff;

export const RECORD_HEADER_BYTES = 40;
const RECORD_MARKER_LOW = 0x51;
const RECORD_MARKER_HIGH = 0x50;
const RECORD_MARKER = RECORD_MARKER_LOW | (RECORD_MARKER_HIGH << 8);

const GROUP_MAX = 0xffff_ffff;

/** Record kinds that callers never see. Kinds 1 and 2 are `RecordKind`. */
export const EngineKind = {
  /** The last record of a full segment. The bytes after it are meaningless. */
  seal: 3,
  /**
   * A filler record, unrelated to the marks file. It has no key, and readers skip it. A repair writes a filler over a
   * range of lost records, and logs of format version 1 have one for each clean close.
   */
  mark: 4,
} as const;

/** Header flag: the next record belongs to the same atomic append. */
export const FLAG_CONTINUES = 1;

const KIND_MAX = 4;
const TWO_32 = 0x1_0000_0000;

/** The fields of a record header. Mutable, so that readers can reuse one object. */
export interface RecordHeader {
  kind: number;
  flags: number;
  group: number;
  instance: number;
  body_bytes: number;
  /** Offset at which this record's batch (group commit) began. All earlier bytes were durable by then. */
  batch: number;
  /** Checksum of the previous record's header, or the segment's seed for its first record. */
  link: number;
  body_crc: number;
  header_crc: number;
}

/** Returns a zeroed header to read into. */
export function emptyHeader(): RecordHeader {
  return { kind: 0, flags: 0, group: 0, instance: 0, body_bytes: 0, batch: 0, link: 0, body_crc: 0, header_crc: 0 };
}

/** Asserts that a record's key (kind, Paxos group, instance) is within the limits of the format. */
export function checkKey(kind: number, group: number, instance: number): void {
  assert(kind === RecordKind.entry || kind === RecordKind.state, 'kind is entry or state');
  assert(Number.isSafeInteger(group) && group >= 0 && group <= GROUP_MAX, 'group is an integer from 0 to 2^32 - 1');
  assert(Number.isSafeInteger(instance) && instance >= 0, 'instance is an integer from 0 to 2^53 - 1');
}

/** Size of a record on disk: header, body, and padding to a multiple of 8. */
export function recordBytes(body_bytes: number): number {
  return RECORD_HEADER_BYTES + Math.ceil(body_bytes / 8) * 8;
}

/** The initial value of a segment's header checksums. It makes records of another segment or log fail verification. */
export function segmentSeed(identity: Uint8Array, segment: number): number {
  return crc32cU32(0, crc32cU32(segment, crc32c(identity)));
}

/** Writes a record header at index `at` of `target` and returns its checksum. `offset` is its segment offset. */
export function writeRecordHeader(
  target: DataView,
  at: number,
  offset: number,
  seed: number,
  header: Omit<RecordHeader, 'header_crc'>,
): number {
  target.setUint16(at, RECORD_MARKER, true);
  target.setUint8(at + 2, header.kind);
  target.setUint8(at + 3, header.flags);
  target.setUint32(at + 4, header.group, true);
  target.setUint32(at + 8, header.instance % TWO_32, true);
  target.setUint32(at + 12, Math.floor(header.instance / TWO_32), true);
  target.setUint32(at + 16, header.body_bytes, true);
  target.setUint32(at + 20, header.batch, true);
  target.setUint32(at + 24, header.link, true);
  target.setUint32(at + 28, header.body_crc, true);
  target.setUint32(at + 32, 0, true);
  const crc = crc32cOfView(target, at, at + 36, crc32cU32(offset, seed));
  target.setUint32(at + 36, crc, true);
  return crc;
}

/** Decodes a header without verifying it. Use it only for bytes that this process encoded. */
export function decodeRecordHeader(source: Buffer, at: number, out: RecordHeader): void {
  out.kind = source[at + 2] ?? 0;
  out.flags = source[at + 3] ?? 0;
  out.group = source.readUInt32LE(at + 4);
  out.instance = source.readUInt32LE(at + 8) + source.readUInt32LE(at + 12) * TWO_32;
  out.body_bytes = source.readUInt32LE(at + 16);
  out.batch = source.readUInt32LE(at + 20);
  out.link = source.readUInt32LE(at + 24);
  out.body_crc = source.readUInt32LE(at + 28);
  out.header_crc = source.readUInt32LE(at + 36);
}

/**
 * Verifies and decodes the header at index `at` of `source`, which was read from `offset` of the segment. Returns false
 * if the bytes are not a valid header for that segment and offset.
 *
 * @throws PhxError LOG_FORMAT if a valid header has an unknown kind or flag; skipping such a record would lose data
 */
export function readRecordHeader(source: Buffer, at: number, offset: number, seed: number, out: RecordHeader): boolean {
  if (source[at] !== RECORD_MARKER_LOW || source[at + 1] !== RECORD_MARKER_HIGH) return false;
  if (at + RECORD_HEADER_BYTES > source.length) return false;
  if (crc32c(source, at, at + 36, crc32cU32(offset, seed)) !== source.readUInt32LE(at + 36)) return false;
  decodeRecordHeader(source, at, out);
  if (out.kind < 1 || out.kind > KIND_MAX || out.flags > FLAG_CONTINUES || source.readUInt32LE(at + 32) !== 0) {
    const message = `log record of unknown kind ${out.kind}, flags ${out.flags}: was it written by a newer release?`;
    throw new PhxError('LOG_FORMAT', message);
  }
  return true;
}

/** Encodes the first block of a segment file. */
export function encodeSegmentHeader(identity: Uint8Array, segment: number, segment_bytes: number): Buffer {
  const block = Buffer.alloc(SEGMENT_HEADER_BYTES);
  block.set(SEGMENT_MAGIC, 0);
  block.writeUInt32LE(FORMAT_VERSION, 8);
  block.writeUInt32LE(SEGMENT_HEADER_BYTES, 12);
  block.set(identity, 16);
  block.writeUInt32LE(segment, 32);
  block.writeUInt32LE(segment_bytes, 40);
  block.writeUInt32LE(crc32c(block, 0, SEGMENT_HEADER_USED_BYTES - 4), SEGMENT_HEADER_USED_BYTES - 4);
  return block;
}

/** The fields of a segment header. */
export interface SegmentHeader {
  readonly version: number;
  readonly identity: Buffer;
  readonly segment: number;
  readonly segment_bytes: number;
}

/**
 * Decodes the first block of a segment file. Returns null if it is damaged.
 *
 * @throws PhxError LOG_FORMAT if a valid header has an unknown version
 */
export function readSegmentHeader(block: Buffer): SegmentHeader | null {
  if (block.length < SEGMENT_HEADER_BYTES) return null;
  const crc = crc32c(block, 0, SEGMENT_HEADER_USED_BYTES - 4);
  if (!block.subarray(0, SEGMENT_MAGIC.length).equals(SEGMENT_MAGIC)) return null;
  if (crc !== block.readUInt32LE(SEGMENT_HEADER_USED_BYTES - 4)) return null;
  const version = block.readUInt32LE(8);
  if (version < FORMAT_VERSION_MIN || version > FORMAT_VERSION) {
    throw new PhxError('LOG_FORMAT', `log format version ${version} is not known`);
  }
  if (!block.subarray(SEGMENT_HEADER_USED_BYTES, SEGMENT_HEADER_BYTES).equals(SEGMENT_HEADER_PADDING)) return null;
  if (block.readUInt32LE(36) !== 0) return null;
  const identity = Buffer.from(block.subarray(16, 16 + IDENTITY_BYTES));
  return { version, identity, segment: block.readUInt32LE(32), segment_bytes: block.readUInt32LE(40) };
}

/**
 * Like `readSegmentHeader`, but also returns null if the header belongs to another segment.
 *
 * @throws PhxError LOG_IDENTITY if the header has another identity, LOG_FORMAT if it has an unknown version
 */
export function checkSegmentHeader(block: Buffer, identity: Uint8Array, segment: number): SegmentHeader | null {
  const header = readSegmentHeader(block);
  if (header === null) return null;
  checkIdentity(header.identity, identity);
  return header.segment === segment ? header : null;
}

/** Throws LOG_IDENTITY if the identity found in a file is not the expected one. */
export function checkIdentity(found: Buffer, own: Uint8Array): void {
  if (found.equals(own)) return;
  const [theirs, ours] = [found.toString('hex'), Buffer.from(own).toString('hex')];
  throw new PhxError('LOG_IDENTITY', `the log belongs to identity ${theirs}, not to ${ours}`);
}

const SEGMENT_NAME = /^(\d{10})\.seg$/;

/** File name of a segment: its id in ten digits. */
export function segmentName(segment: number): string {
  return `${String(segment).padStart(10, '0')}.seg`;
}

/** File name of the spare: the next segment, which is prepared but not yet part of the log. */
export function spareSegmentName(segment: number): string {
  return `${segmentName(segment)}.new`;
}

/** File name of a retired segment: one that was removed from the log and is kept for reuse as a spare. */
export function retiredSegmentName(segment: number): string {
  return `${segmentName(segment)}.old`;
}

/** Parses the id from a segment's file name. Returns null for any other name. */
export function segmentOfName(name: string): number | null {
  const match = SEGMENT_NAME.exec(name);
  const segment = Number(match?.[1] ?? 0);
  return segment >= 1 && segment <= SEGMENT_ID_MAX ? segment : null;
}

/** Parses the id from a spare's file name. Returns null for any other name. */
export function segmentOfSpareName(name: string): number | null {
  return name.endsWith('.seg.new') ? segmentOfName(name.slice(0, -4)) : null;
}

/** Parses the id from a retired segment's file name. Returns null for any other name. */
export function segmentOfRetiredName(name: string): number | null {
  return name.endsWith('.seg.old') ? segmentOfName(name.slice(0, -4)) : null;
}

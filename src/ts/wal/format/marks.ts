/**
 * The marks file ("high-water marks" in the docs) records which segments must exist and how far the log is durable on
 * this disk. It has nothing to do with replication. Recovery uses it to distinguish a torn tail (a last write that a
 * crash left unfinished) from damage to durable data, and to detect missing segment files. The file holds two copies,
 * which are written alternately (docs/internals/on-disk-format.md).
 */
import { join } from 'node:path';
import { assert } from '../../errors.js';
import type { LogFile, LogFiles } from '../files.js';
import { crc32c } from './crc32c.js';
import { checkIdentity, IDENTITY_BYTES } from './format.js';

export const MARKS_NAME = 'marks';
/** Name of the file until its first copy is durable. */
export const UNFINISHED_MARKS_NAME = 'marks.new';

/** The maximum number of segments that the file can list, and hence that a log can have. */
export const SEGMENTS_MAX = 16_000;

const SLOTS = 2;
const SLOT_BYTES = 65_536;
/** Size of the file. */
export const MARKS_BYTES = SLOTS * SLOT_BYTES;
const HEAD_BYTES = 56;
const MARKS_VERSION = 2;
const MAGIC = Buffer.from('PHXQMRK\n', 'latin1');
const FLAG_CLEAN = 1;
const FLAG_LOST = 2;

/**
 * Offset of the "opened" stamp, which records that the log was reopened after a clean close. The stamp follows the
 * first copy and lies within one sector, so a crash cannot tear it.
 */
export const OPENED_AT = SLOT_BYTES - 512;
const OPENED_BYTES = 20;
const OPENED_MAGIC = Buffer.from('PHXQOPN\n', 'latin1');

/** A byte position in the log. */
export interface LogPosition {
  readonly segment: number;
  readonly offset: number;
}

/** The data that the marks file stores. */
export interface MarksRecord {
  /** All records before it are durable. */
  readonly durable: LogPosition;
  /** Ids of the segments, ascending. */
  readonly segments: readonly number[];
  /** Written by a clean close. */
  readonly clean: boolean;
  /** The marks file was missing or unreadable at some point, so segments may have been lost undetected. */
  readonly lost: boolean;
}

/** One of the two copies. */
export interface MarksCopy extends MarksRecord {
  readonly sequence: number;
}

interface Slot {
  readonly identity: Buffer;
  readonly copy: MarksCopy;
}

/** The result of reading the marks file. */
export interface FoundMarks {
  /** The newest valid copy, or null. */
  readonly record: MarksRecord | null;
  /** Unreadable copies that a crash does not explain. */
  readonly damaged: number;
  readonly sequence: number;
}

/** The marks file of an open log. */
export class Marks {
  private readonly file: LogFile;
  private readonly identity: Uint8Array;
  private sequence: number;
  /** The newest copy was written by a clean close, and the "opened" stamp has not been written yet. */
  private was_clean: boolean;

  private constructor(file: LogFile, identity: Uint8Array, sequence: number, was_clean: boolean) {
    this.file = file;
    this.identity = identity;
    this.sequence = sequence;
    this.was_clean = was_clean;
  }

  /** Creates the file with one copy of `record`. */
  static async create(files: LogFiles, folder: string, identity: Uint8Array, record: MarksRecord): Promise<Marks> {
    const unfinished = join(folder, UNFINISHED_MARKS_NAME);
    const file = await files.create(unfinished, MARKS_BYTES);
    const marks = new Marks(file, identity, 0, false);
    try {
      await file.write([Buffer.alloc(MARKS_BYTES)], 0);
      await marks.write(record);
      await files.rename(unfinished, join(folder, MARKS_NAME));
      await files.syncFolder(folder);
      return marks;
    } catch (error) {
      await file.close();
      throw error;
    }
  }

  /**
   * Opens the existing file. The newest copy is rewritten in place and synced, because it may have come from the page
   * cache after a sync that failed or never ran.
   *
   * @throws PhxError LOG_IDENTITY if the file belongs to another identity
   */
  static async open(
    files: LogFiles,
    folder: string,
    identity: Uint8Array,
  ): Promise<{ marks: Marks; found: FoundMarks }> {
    const file = await files.open(join(folder, MARKS_NAME));
    try {
      const bytes = Buffer.alloc(MARKS_BYTES);
      await file.read(bytes, 0);
      const found = readMarks(bytes, identity);
      if (found.record !== null) {
        await file.write([encodeSlot(identity, found.record, found.sequence)], slotStart(found.sequence));
        await file.sync();
      }
      return { marks: new Marks(file, identity, found.sequence, found.record?.clean === true), found };
    } catch (error) {
      await file.close();
      throw error;
    }
  }

  /** Writes and syncs the next copy. Calls must not overlap. */
  async write(record: MarksRecord): Promise<void> {
    if (this.was_clean) {
      // A clean copy is about to be overwritten. After a clean close, recovery counts an unreadable copy as damage.
      // Write the stamp first, so that recovery tolerates a copy that a crash tears from here on.
      await this.file.write([encodeOpened(this.sequence)], OPENED_AT);
      await this.file.sync();
      this.was_clean = false;
    }
    this.sequence++;
    const bytes = encodeSlot(this.identity, record, this.sequence);
    await this.file.write([bytes], slotStart(this.sequence));
    await this.file.sync();
  }

  /** Writes both copies with the clean flag. From then on, an unreadable copy counts as damage. */
  async writeClean(record: MarksRecord): Promise<void> {
    for (let slot = 0; slot < SLOTS; slot++) await this.write({ ...record, clean: true });
  }

  close(): Promise<void> {
    return this.file.close();
  }
}

/** File offset of the copy with this sequence number. */
function slotStart(sequence: number): number {
  return (sequence % SLOTS) * SLOT_BYTES;
}

/**
 * Decodes the marks file.
 *
 * @throws PhxError LOG_IDENTITY if a copy belongs to another identity
 */
export function readMarks(bytes: Buffer, identity: Uint8Array): FoundMarks {
  const valid: MarksCopy[] = [];
  for (const slot of readSlots(bytes)) {
    if (slot === null) continue;
    checkIdentity(slot.identity, identity);
    valid.push(slot.copy);
  }
  valid.sort((a, b) => b.sequence - a.sequence);
  const newest = valid[0] ?? null;
  const damaged = crashExplains(bytes, newest) ? 0 : SLOTS - valid.length;
  return { record: newest, damaged, sequence: newest?.sequence ?? 0 };
}

/** Whether a write interrupted by a crash could explain that the copy other than `newest` is unreadable. */
export function crashExplains(bytes: Buffer, newest: MarksCopy | null): boolean {
  return newest !== null && (!newest.clean || readOpened(bytes) === newest.sequence);
}

/** Decodes both copies, each with its identity. An invalid copy is null. */
export function readSlots(bytes: Buffer): readonly (Slot | null)[] {
  return Array.from({ length: SLOTS }, (_, slot) => {
    return readSlot(bytes.subarray(slot * SLOT_BYTES, (slot + 1) * SLOT_BYTES));
  });
}

/** Whether a copy's slot is all zeros, as it is before its first write. */
export function slotIsBlank(bytes: Buffer, slot: number): boolean {
  return bytes.subarray(slot * SLOT_BYTES, (slot + 1) * SLOT_BYTES).every((byte) => byte === 0);
}

/** Encodes the stamp which records that the log was reopened after the clean close with this sequence number. */
function encodeOpened(sequence: number): Buffer {
  const bytes = Buffer.alloc(OPENED_BYTES);
  bytes.set(OPENED_MAGIC, 0);
  bytes.writeBigUInt64LE(BigInt(sequence), 8);
  bytes.writeUInt32LE(crc32c(bytes, 0, 16), 16);
  return bytes;
}

function readOpened(bytes: Buffer): number | null {
  const opened = bytes.subarray(OPENED_AT, OPENED_AT + OPENED_BYTES);
  const valid = opened.subarray(0, 8).equals(OPENED_MAGIC) && crc32c(opened, 0, 16) === opened.readUInt32LE(16);
  return valid ? Number(opened.readBigUInt64LE(8)) : null;
}

function encodeSlot(identity: Uint8Array, record: MarksRecord, sequence: number): Buffer {
  const { durable, segments, clean, lost } = record;
  assert(segments.length <= SEGMENTS_MAX, 'the number of segments is within the limit of the marks');
  const crc_at = HEAD_BYTES + 4 * segments.length;
  const bytes = Buffer.alloc(crc_at + 4);
  bytes.set(MAGIC, 0);
  bytes.writeUInt32LE(MARKS_VERSION, 8);
  bytes.writeUInt32LE(segments.length, 12);
  bytes.set(identity, 16);
  bytes.writeBigUInt64LE(BigInt(sequence), 32);
  bytes.writeUInt32LE(durable.segment, 40);
  bytes.writeUInt32LE(durable.offset, 44);
  bytes.writeUInt32LE((clean ? FLAG_CLEAN : 0) | (lost ? FLAG_LOST : 0), 48);
  segments.forEach((segment, index) => {
    bytes.writeUInt32LE(segment, HEAD_BYTES + 4 * index);
  });
  bytes.writeUInt32LE(crc32c(bytes, 0, crc_at), crc_at);
  return bytes;
}

function readSlot(bytes: Buffer): Slot | null {
  assert(bytes.length === SLOT_BYTES, 'a slot of the marks has its full size');
  if (!bytes.subarray(0, MAGIC.length).equals(MAGIC) || bytes.readUInt32LE(8) !== MARKS_VERSION) return null;
  const count = bytes.readUInt32LE(12);
  if (count > SEGMENTS_MAX) return null;
  const crc_at = HEAD_BYTES + 4 * count;
  if (crc32c(bytes, 0, crc_at) !== bytes.readUInt32LE(crc_at)) return null;
  const flags = bytes.readUInt32LE(48);
  const copy: MarksCopy = {
    sequence: Number(bytes.readBigUInt64LE(32)),
    durable: { segment: bytes.readUInt32LE(40), offset: bytes.readUInt32LE(44) },
    segments: Array.from({ length: count }, (_, index) => bytes.readUInt32LE(HEAD_BYTES + 4 * index)),
    clean: (flags & FLAG_CLEAN) !== 0,
    lost: (flags & FLAG_LOST) !== 0,
  };
  return { identity: Buffer.from(bytes.subarray(16, 16 + IDENTITY_BYTES)), copy };
}

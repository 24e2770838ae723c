/**
 * Recovery of the portable engine: rebuilds the in-memory state from the files when the log is opened. A log consists
 * of segment files and a marks file ("the marks"), which lists the segments and records how far the log is durable. A
 * full segment is sealed: it ends with a seal record.
 */
import { join } from 'node:path';
import { assert } from '../../errors.js';
import { type CorruptRecord, RecordKind, type RecoveryReport } from '../engine.js';
import { isLackOfSpace, type LogFile, type LogFiles } from '../files.js';
import {
  checkSegmentHeader,
  EngineKind,
  FORMAT_VERSION,
  RECORD_HEADER_BYTES,
  recordBytes,
  SEGMENT_HEADER_BYTES,
  type SegmentHeader,
  segmentName,
  segmentOfName,
  segmentSeed,
  writeRecordHeader,
} from '../format/format.js';
import {
  type FoundMarks,
  MARKS_NAME,
  Marks,
  type MarksRecord,
  SEGMENTS_MAX,
  UNFINISHED_MARKS_NAME,
} from '../format/marks.js';
import { durableEnd, listSegments } from '../format/segment_list.js';
import { type ScannedRecord, scanSegment } from '../format/segment_scan.js';
import type { LogTail } from './append_queue.js';
import { LogContents } from './contents.js';
import { OpenFiles, type SegmentFile } from './segment_file.js';
import { type SpareOptions, SpareSegments } from './spare_segments.js';

/** Torn bytes are wiped in writes of this size. */
const WIPE_BYTES = 1024 * 1024;

/** The state from which the portable engine starts. */
export interface RecoveredLog {
  readonly contents: LogContents;
  readonly open_files: OpenFiles;
  readonly spares: SpareSegments;
  readonly marks: Marks;
  readonly report: Omit<RecoveryReport, 'elapsed_ms'>;
  readonly tail: LogTail;
  /** Segments that the marks list but whose files do not exist. */
  readonly missing: readonly number[];
  /** The marks themselves were lost, now or at an earlier opening. */
  readonly marks_lost: boolean;
}

/**
 * Reads all segments, oldest first, and wipes a torn tail (a last write that a crash left unfinished). Everything that
 * it returns is durable. Appends continue at `tail`, whose segment exists; that segment is sealed if there was no space
 * for another.
 *
 * @throws PhxError LOG_IDENTITY if a file belongs to another identity, LOG_FORMAT if its format is unknown, and any
 *   error of `files`
 */
export async function recoverLog(files: LogFiles, options: SpareOptions): Promise<RecoveredLog> {
  const recovery = new Recovery(files, options);
  try {
    return await recovery.run();
  } catch (error) {
    await recovery.closeFiles();
    throw error;
  }
}

interface FoundSegment {
  readonly file: SegmentFile;
  readonly content: Buffer;
  readonly header: SegmentHeader | null;
}

class Recovery {
  private readonly files: LogFiles;
  private readonly options: SpareOptions;
  private readonly contents = new LogContents();
  private readonly open_files: OpenFiles;
  private readonly spares: SpareSegments;
  private marks: Marks | null = null;
  private readonly corrupt: CorruptRecord[] = [];
  private records = 0;
  private bytes = 0;
  private torn_bytes = 0;
  /** Reused for the content of each segment. */
  private buffer = Buffer.alloc(0);

  constructor(files: LogFiles, options: SpareOptions) {
    this.files = files;
    this.options = options;
    this.open_files = new OpenFiles(files);
    this.spares = new SpareSegments(files, options);
  }

  async run(): Promise<RecoveredLog> {
    const { folder, identity } = this.options;
    const names = await this.files.list(folder);
    if (names.includes(UNFINISHED_MARKS_NAME)) await this.files.unlink(join(folder, UNFINISHED_MARKS_NAME));
    const found = names.includes(MARKS_NAME) ? await this.openMarks() : null;
    // The previous process may have died before it synced the folder, so the file names may not be durable yet.
    if (names.some((name) => name === MARKS_NAME || segmentOfName(name) !== null)) await this.files.syncFolder(folder);
    const { ids, removed, missing } = listSegments(names, found?.record ?? null);
    for (const id of removed) await this.files.unlink(join(folder, segmentName(id)));
    for (const segment of missing) this.report(segment, 0);
    // Ids are never used twice, not even that of a segment that is missing.
    const next = 1 + Math.max(0, ids.at(-1) ?? 0, found?.record?.segments.at(-1) ?? 0);
    let tail = startOfSegment(identity, next);
    let sealed: LogTail | null = null;
    let versions = 0;
    for (const id of ids) {
      const { file, content, header } = await this.readSegment(id);
      versions = Math.max(versions, header?.version ?? FORMAT_VERSION);
      const durable_end = durableEnd(id, ids, found?.record ?? null);
      const scan = scanSegment(content, id, segmentSeed(identity, id), durable_end, (record) => {
        this.put(id, content, record);
      });
      this.noteCorrupt(id, scan.corrupt);
      if (id !== ids.at(-1)) {
        await file.release();
        continue;
      }
      this.torn_bytes = scan.torn_bytes;
      await wipe(file.writable, scan.end, scan.torn_bytes);
      const end: LogTail = { segment: id, offset: scan.end, link: scan.link, sealed: false };
      if (!scan.ended) tail = await this.resumeOrSeal(file.writable, end, header, content, next);
      if (tail !== end && next === id + 1) sealed = { ...end, sealed: true };
      // Records past the durable position may exist only in the page cache. After a failed sync the kernel marks such
      // pages clean, so they must be written again before the caller relies on them.
      const maybe_unsynced = content.subarray(Math.max(durable_end, SEGMENT_HEADER_BYTES), scan.end);
      if (maybe_unsynced.length > 0) await file.writable.write([maybe_unsynced], scan.end - maybe_unsynced.length);
      await file.writable.sync();
      if (tail !== end) await file.release();
    }
    const marks_lost =
      (found?.record?.lost ?? false) || ((found?.record ?? null) === null && versions >= FORMAT_VERSION);
    if (marks_lost) this.report(0, 0);
    const unrepaired = this.corrupt.filter((record) => !this.isSuperseded(record));
    const marks = await this.startMarks(missing, marks_lost);
    if (!(await this.startTail(names, tail.segment, missing.length, sealed === null))) tail = sealed ?? tail;
    await marks.write({ ...this.marksRecord(missing, marks_lost), durable: tail });
    const { contents, open_files, spares, records, bytes, torn_bytes } = this;
    const damaged_marks = found?.damaged ?? 0;
    const report = { segments: ids.length, records, bytes, torn_bytes, corrupt: unrepaired, damaged_marks };
    return { contents, open_files, spares, marks, report, tail, missing, marks_lost };
  }

  async closeFiles(): Promise<void> {
    await this.contents.closeFiles();
    await this.spares.close();
    await this.marks?.close();
  }

  private async openMarks(): Promise<FoundMarks> {
    const { marks, found } = await Marks.open(this.files, this.options.folder, this.options.identity);
    this.marks = marks;
    return found;
  }

  private async readSegment(id: number): Promise<FoundSegment> {
    const { folder, identity } = this.options;
    const path = join(folder, segmentName(id));
    const file = await this.files.open(path);
    const size_bytes = await file.size().catch(async (error: unknown) => {
      await file.close();
      throw error;
    });
    const segment_file = this.open_files.adopt(path, file);
    this.contents.addSegment(id, segment_file, size_bytes);
    if (this.buffer.length < size_bytes) this.buffer = Buffer.from(new ArrayBuffer(size_bytes));
    const content = this.buffer.subarray(0, size_bytes);
    const filled = await file.read(content, 0);
    assert(filled === size_bytes, 'the whole segment file was read');
    const header = checkSegmentHeader(content, identity, id);
    if (header === null) this.noteCorrupt(id, [{ segment: id, offset: 0, group: null, instance: null }]);
    return { file: segment_file, content, header };
  }

  private put(segment: number, content: Buffer, record: ScannedRecord): void {
    const { kind, group, instance, offset, body_bytes, damaged } = record;
    this.records++;
    this.bytes += recordBytes(body_bytes);
    const start = offset + RECORD_HEADER_BYTES;
    const isState = kind === RecordKind.state && !damaged;
    // Copy with Buffer.alloc. A copy from Node's buffer pool would keep the pool's whole slab in memory.
    const body = isState ? Buffer.alloc(body_bytes, content.subarray(start, start + body_bytes)) : null;
    this.contents.put({ kind, group, instance, segment, offset, body_bytes }, body);
    if (damaged) this.contents.noteDamaged(this.contents.segment(segment), offset);
  }

  private noteCorrupt(id: number, corrupt: readonly CorruptRecord[]): void {
    for (const { segment, offset, group, instance } of corrupt) {
      this.corrupt.push({ segment, offset, group, instance });
      if (group === null) this.contents.noteUnreadable(this.contents.segment(id));
    }
  }

  private report(segment: number, offset: number): void {
    this.corrupt.push({ segment, offset, group: null, instance: null });
  }

  /**
   * Returns the position for the next append. The newest segment is resumed if it has the current version and size, has
   * no damage with an unknown key, and no later segment is missing. Otherwise it is sealed.
   */
  private async resumeOrSeal(
    file: LogFile,
    end: LogTail,
    header: SegmentHeader | null,
    content: Buffer,
    next: number,
  ): Promise<LogTail> {
    const { identity, segment_bytes } = this.options;
    const has_current_format = header?.version === FORMAT_VERSION && header.segment_bytes === segment_bytes;
    const readable = this.contents.segment(end.segment).unreadable === 0;
    if (has_current_format && readable && content.length === segment_bytes && next === end.segment + 1) return end;
    const seal = new DataView(new ArrayBuffer(RECORD_HEADER_BYTES));
    const { segment, offset, link } = end;
    const fields = { kind: EngineKind.seal, flags: 0, group: 0, instance: 0, body_bytes: 0, batch: offset, link };
    writeRecordHeader(seal, 0, offset, segmentSeed(identity, segment), { body_crc: 0, ...fields });
    await file.write([new Uint8Array(seal.buffer)], offset);
    return startOfSegment(identity, next);
  }

  private async startMarks(missing: readonly number[], lost: boolean): Promise<Marks> {
    const { folder, identity } = this.options;
    this.marks ??= await Marks.create(this.files, folder, identity, this.marksRecord(missing, lost));
    return this.marks;
  }

  private marksRecord(missing: readonly number[], lost: boolean): MarksRecord {
    const segments = [...this.contents.segments.keys(), ...missing].sort((a, b) => a - b);
    return { durable: { segment: 0, offset: 0 }, segments, clean: false, lost };
  }

  /**
   * Adopts the files that the previous process prepared or kept for future segments, and creates segment `id` if it is
   * new. If there is no space for it, returns false, or throws if the segment is `required`.
   */
  private async startTail(names: readonly string[], id: number, missing: number, required: boolean): Promise<boolean> {
    const { segments } = this.contents;
    const isNew = !segments.has(id);
    await this.spares.adopt(names, isNew ? id : id + 1);
    if (!isNew) return true;
    // The marks cannot list another segment.
    if (!required && segments.size + missing >= SEGMENTS_MAX) return false;
    try {
      if (!this.spares.has(id)) await this.spares.prepare(id);
    } catch (error) {
      if (!required && isLackOfSpace(error)) return false;
      throw error;
    }
    const file = await this.spares.take(id);
    this.spares.taken();
    const { folder, segment_bytes } = this.options;
    this.contents.addSegment(id, this.open_files.adopt(join(folder, segmentName(id)), file), segment_bytes);
    return true;
  }

  /** Whether a later record with the same key has superseded the damaged one, which repairs the damage. */
  private isSuperseded(record: CorruptRecord): boolean {
    const { segment, offset, group, instance } = record;
    if (group === null || instance === null) return false;
    const at = { group, instance, segment, offset, body_bytes: 0 };
    const isCurrent = (kind: number): boolean => this.contents.isLive({ kind, ...at });
    return !isCurrent(RecordKind.entry) && !isCurrent(RecordKind.state);
  }
}

function startOfSegment(identity: Uint8Array, segment: number): LogTail {
  return { segment, offset: SEGMENT_HEADER_BYTES, link: segmentSeed(identity, segment), sealed: false };
}

/** Overwrites a torn tail with zeros. The caller must sync the file. */
export async function wipe(file: LogFile, start: number, bytes: number): Promise<void> {
  for (let at = start; at < start + bytes; at += WIPE_BYTES) {
    await file.write([Buffer.alloc(Math.min(WIPE_BYTES, start + bytes - at))], at);
  }
}

/**
 * This folder detects and repairs damage in the segment files of either log engine, native or portable
 * (docs/internals/on-disk-format.md). Repairs are made in place. Every write either restores the original bytes or
 * covers bytes that are not needed, so a crash leaves the damage either repaired or unchanged.
 */

import { join } from 'node:path';
import type { LogFields, Logger } from '../../common/diagnostics/logger.js';
import { systemCode } from '../../common/files/disk.js';
import { AssertionError, assert, errorMessage, PhxError } from '../../errors.js';
import type { LogEngine } from '../engine.js';
import { isLackOfDescriptors } from '../files.js';
import { crc32c } from '../format/crc32c.js';
import {
  BLOCK_BYTES,
  EngineKind,
  emptyHeader,
  RECORD_HEADER_BYTES,
  readRecordHeader,
  recordBytes,
  segmentName,
  segmentSeed,
  writeRecordHeader,
} from '../format/format.js';
import { MARKS_BYTES, MARKS_NAME, readMarks } from '../format/marks.js';
import { durableEnd, listSegments } from '../format/segment_list.js';
import { wordForSyndrome } from './bit_flip.js';
import { type CorrectionPolicy, correctRecord } from './body_correction.js';
import { NodeRepairFiles, type RepairFiles } from './repair_files.js';
import { checkSegment, type Damage, type DamagedHeader, type Hole, type Span } from './segment_check.js';

/** Bytes from the group field of a record header to its checksum. */
const GROUP_TO_CHECKSUM_BYTES = 32;
/** Placeholder for the bytes of an unreadable block. Zeros could be mistaken for padding or item content. */
const UNREADABLE_BYTE = 0xa5;

/** Where the correct bytes of a repair came from. */
export type RepairSource = 'checksum' | 'page_cache' | 'memory' | 'peer';

/** A record by its position in the log. */
export interface RecordPosition {
  readonly segment: number;
  readonly offset: number;
}

/** A segment, and the offset before which its records were durable: infinite if it is sealed. */
export interface ListedSegment {
  readonly segment: number;
  readonly durable_end: number;
}

/** How a segment is read. */
export interface CheckOptions {
  readonly scope: 'all' | 'headers';
  /** Bypasses the page cache. */
  readonly direct?: boolean;
  /** Awaited after each read, to limit the rate. */
  readonly onRead?: (bytes: number) => Promise<void>;
  /** If set, unreadable blocks are reported here and count as damaged. Otherwise EIO is thrown. */
  readonly onUnreadable?: (block: Span) => void;
}

/** Options of `LogRepair`. */
export interface LogRepairOptions {
  readonly folder: string;
  readonly identity: Uint8Array;
  readonly logger: Logger;
  /** Defaults to the real file system. */
  readonly files?: RepairFiles;
}

/** Checks and repairs the files of one log folder, and counts the repairs. */
export class LogRepair {
  /** Repairs since the start of the process. */
  readonly repairs: Record<RepairSource, number> = { checksum: 0, page_cache: 0, memory: 0, peer: 0 };
  readonly logger: Logger;
  readonly folder: string;
  readonly #identity: Uint8Array;
  readonly #files: RepairFiles;

  constructor({ folder, identity, logger, files = new NodeRepairFiles() }: LogRepairOptions) {
    this.logger = logger;
    this.folder = folder;
    this.#identity = identity;
    this.#files = files;
  }

  /**
   * Corrects flipped bits and opens the log. `policyOf` selects the bodies of a group that may be corrected. The log's
   * recovery report lists any remaining damage. Throws LOG_*.
   */
  async open(openEngine: () => Promise<LogEngine>, policyOf: (group: number) => CorrectionPolicy): Promise<LogEngine> {
    // Correct the headers before the engine opens the log. If the engine cannot read a header, it treats an older
    // version of that record (an older Paxos promise, for example) as current. Compaction could then copy the older
    // version to the end of the log, where it would supersede the newer one permanently.
    await this.#locked(() => this.#correctHeaders());
    const log = await openEngine();
    const damaged = log.recovery.corrupt.filter(({ group }) => group !== null);
    if (damaged.length === 0) return log;
    await log.close();
    await this.#locked(async () => {
      for (const record of damaged) await this.correctBody(record, policyOf(record.group ?? 0));
    });
    return openEngine();
  }

  /** The segments of the log, ascending. */
  async segments(): Promise<ListedSegment[]> {
    // Read the marks file, which records how far the log is durable, before listing the folder. A segment that the
    // engine starts between the two steps then counts as having no durable record.
    const marks = Buffer.alloc(MARKS_BYTES);
    await this.#files.read(join(this.folder, MARKS_NAME), marks, 0, false).catch(ignoreMissing);
    const { record } = readMarks(marks, this.#identity);
    const { ids } = listSegments(await this.#files.list(this.folder), record);
    return ids.map((segment) => ({ segment, durable_end: durableEnd(segment, ids, record) }));
  }

  /** Yields the damage of a segment. Throws ENOENT if the engine removes the segment meanwhile. */
  async *check(
    { segment, durable_end }: ListedSegment,
    options: CheckOptions,
  ): AsyncGenerator<Damage, void, undefined> {
    const { scope, direct = false, onRead, onUnreadable } = options;
    const path = this.#pathOf(segment);
    const read = async (target: Uint8Array, position: number): Promise<number> => {
      const bytes = await this.#files.read(path, target, position, direct).catch((error: unknown) => {
        if (onUnreadable === undefined || systemCode(error) !== 'EIO') throw error;
        return this.#readBlocks(path, target, position, direct, onUnreadable);
      });
      await onRead?.(bytes);
      return bytes;
    };
    const size_bytes = await this.#files.size(path);
    yield* checkSegment({ identity: this.#identity, segment, size_bytes, durable_end, scope, read });
  }

  /** Writes a header that `check` has reconstructed. */
  async correctHeader(segment: number, { offset, bytes }: DamagedHeader): Promise<void> {
    await this.#overwrite(segment, bytes, offset);
    this.report('checksum', 'log repair: corrected the header by its checksum', { segment, offset });
  }

  /** Corrects the body of a record whose header is intact. Returns false if that fails or `policy` forbids it. */
  async correctBody(position: RecordPosition, policy: CorrectionPolicy): Promise<boolean> {
    const { segment, offset } = position;
    const header = emptyHeader();
    const head = await this.#read(segment, offset, RECORD_HEADER_BYTES);
    if (!readRecordHeader(head, 0, offset, segmentSeed(this.#identity, segment), header)) return false;
    const record = await this.#read(segment, offset, recordBytes(header.body_bytes));
    const corrected =
      record.length < recordBytes(header.body_bytes) ? null : correctRecord(record, offset, header, policy);
    if (corrected === null) return false;
    const first = corrected.findIndex((byte, at) => byte !== record[at]);
    if (first < 0) return true;
    const last = corrected.findLastIndex((byte, at) => byte !== record[at]);
    await this.#overwrite(segment, corrected.subarray(first, last + 1), offset + first);
    this.report('checksum', 'log repair: corrected the record by its checksum', { segment, offset });
    return true;
  }

  /** Writes the cached bytes of a range to the disk again, if all of them can be read. */
  async writeBack(segment: number, { offset, end }: Span): Promise<void> {
    const bytes = await this.#read(segment, offset, end - offset);
    if (bytes.length === 0) return;
    await this.#overwrite(segment, bytes, offset);
    this.report('page_cache', 'log repair: rewrote data from the page cache', { segment, offset, bytes: end - offset });
  }

  /**
   * Covers a hole (a range of lost records) with a filler record that readers skip, or with a seal (the record that
   * ends a segment) if no record follows. This erases the evidence that records were lost, so the caller must first
   * make every live record durable elsewhere.
   */
  async fill(segment: number, { offset, end, link, next_link }: Hole): Promise<void> {
    assert(next_link !== null, 'the end of the hole is known');
    const seed = segmentSeed(this.#identity, segment);
    const bytes = Buffer.alloc(next_link === 'seal' ? RECORD_HEADER_BYTES : end - offset);
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
    const header = {
      kind: next_link === 'seal' ? EngineKind.seal : EngineKind.mark,
      flags: 0,
      group: 0,
      instance: 0,
      body_bytes: bytes.length - RECORD_HEADER_BYTES,
      batch: offset,
      link,
      body_crc: crc32c(bytes, RECORD_HEADER_BYTES),
    };
    const checksum = writeRecordHeader(view, 0, offset, seed, header);
    if (next_link !== 'seal') {
      // Each header stores the checksum of the previous one, so the next record expects the checksum of a lost header.
      // Choose the filler's unused group field so that the filler's header has exactly that checksum.
      header.group = wordForSyndrome(checksum ^ next_link, GROUP_TO_CHECKSUM_BYTES);
      assert(writeRecordHeader(view, 0, offset, seed, header) === next_link, 'the filler keeps the chain of links');
    }
    await this.#overwrite(segment, bytes, offset);
    this.logger.warn({ segment, offset, bytes: end - offset }, 'log repair: covered unreadable bytes with a filler');
  }

  /** Counts and logs a repair. */
  report(source: RepairSource, message: string, fields: LogFields = {}): void {
    this.repairs[source] += 1;
    this.logger.warn({ ...fields, hint: 'check the disk' }, message);
  }

  async #correctHeaders(): Promise<void> {
    for (const listed of await this.segments()) {
      const { segment } = listed;
      for await (const damage of this.check(listed, { scope: 'headers' })) {
        if (damage.type === 'header') await this.correctHeader(segment, damage);
        if (damage.type === 'body') await this.correctBody({ segment, offset: damage.offset }, 'small');
      }
    }
  }

  /** Runs `work` with the folder locked. Does nothing if the folder does not exist yet. */
  async #locked(work: () => Promise<void>): Promise<void> {
    try {
      const lock = await this.#files.lockFolder(this.folder).catch(ignoreMissing);
      if (lock === undefined) return;
      try {
        await work();
      } finally {
        await lock.release();
      }
    } catch (cause) {
      if (cause instanceof PhxError || cause instanceof AssertionError) throw cause;
      throw new PhxError('LOG_IO', `cannot open the log in ${this.folder}: ${errorMessage(cause)}`, { cause });
    }
  }

  /** Returns an empty buffer if the read fails with EIO. */
  async #read(segment: number, offset: number, length: number): Promise<Buffer> {
    const bytes = Buffer.alloc(length);
    try {
      return bytes.subarray(0, await this.#files.read(this.#pathOf(segment), bytes, offset, false));
    } catch (error) {
      if (systemCode(error) !== 'EIO') throw error;
      return Buffer.alloc(0);
    }
  }

  /** Repeats a failed read block by block, to find the blocks that are unreadable. */
  async #readBlocks(
    path: string,
    target: Uint8Array,
    position: number,
    direct: boolean,
    onUnreadable: (block: Span) => void,
  ): Promise<number> {
    let filled = 0;
    while (filled < target.length) {
      const offset = position + filled;
      const block = target.subarray(filled, filled + BLOCK_BYTES - (offset % BLOCK_BYTES));
      const bytes = await this.#files.read(path, block, offset, direct).catch((error: unknown) => {
        if (systemCode(error) !== 'EIO') throw error;
        onUnreadable({ offset, end: offset + block.length });
        return block.fill(UNREADABLE_BYTE).length;
      });
      filled += bytes;
      if (bytes < block.length) break;
    }
    return filled;
  }

  async #overwrite(segment: number, bytes: Uint8Array, offset: number): Promise<void> {
    try {
      await this.#files.overwrite(this.#pathOf(segment), bytes, offset);
    } catch (cause) {
      if (systemCode(cause) === 'ENOENT' || isLackOfDescriptors(cause)) throw cause;
      const message = `cannot write the repair at byte ${offset} of segment ${segment}: ${errorMessage(cause)}`;
      throw new PhxError('LOG_POISONED', message, { cause });
    }
  }

  #pathOf(segment: number): string {
    return join(this.folder, segmentName(segment));
  }
}

function ignoreMissing(error: unknown): undefined {
  if (systemCode(error) !== 'ENOENT') throw error;
}

/**
 * Repairs the segment files of a log in place, for both engines (docs/on-disk-format.md, "Repair"). Every write either restores
 * the bytes that the engine wrote or covers bytes that nothing needs, so a crash leaves the damage repaired or as it was.
 */

import { join } from 'node:path';
import type { Logger } from '../../common/logger.js';
import { AssertionError, assert, errorMessage, PhxError } from '../../errors.js';
import type { LogEngine } from '../engine.js';
import { crc32c } from '../format/crc32c.js';
import {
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
import { hasCode, NodeRepairFiles, type RepairFiles } from './repair_files.js';
import { checkSegment, type Damage, type DamagedHeader, type Hole, type Span } from './segment_check.js';

/** Bytes from the group field of a record header to its checksum. */
const GROUP_TO_CHECKSUM_BYTES = 32;
/** A read that the disk refuses is repeated in blocks of this size. */
const BLOCK_BYTES = 4096;
/** Stands in for the bytes of an unreadable block. Zeros could pass for padding or for the content of an item. */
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
  /** If given, a block that the disk refuses to read is reported here and counts as damaged. Otherwise EIO is thrown. */
  readonly onUnreadable?: (block: Span) => void;
}

export interface LogRepairOptions {
  readonly folder: string;
  readonly identity: Uint8Array;
  readonly logger: Logger;
  /** Those of this machine by default. */
  readonly files?: RepairFiles;
}

/** Checks and repairs the files of one log folder, and counts the repairs. */
export class LogRepair {
  /** Repairs since the start of the process. */
  readonly repairs: Record<RepairSource, number> = { checksum: 0, page_cache: 0, memory: 0, peer: 0 };
  readonly logger: LogRepairOptions['logger'];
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
   * Corrects flipped bits and opens the log. `policyOf` says which bodies of a group may be corrected. Damage that remains is in
   * the log's recovery report. Throws LOG_*.
   */
  async open(openEngine: () => Promise<LogEngine>, policyOf: (group: number) => CorrectionPolicy): Promise<LogEngine> {
    // Headers come first. An engine that cannot read one takes an older version of that record, such as an older promise, for
    // the current one, and may copy it to the end of the log, where it would win for good.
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
    // The marks are read first: a segment that is begun in between then counts as having no durable record.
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
        if (onUnreadable === undefined || !hasCode(error, 'EIO')) throw error;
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
    this.report('checksum', `corrected the header ${placeText({ segment, offset })} by its checksum`);
  }

  /** Corrects the body of a record whose header is intact. False if the checksum and `policy` do not settle its bytes. */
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
    this.report('checksum', `corrected the record ${placeText(position)} by its checksum`);
    return true;
  }

  /** Writes the cached bytes of a range to the disk again, if all of them can be read. */
  async writeBack(segment: number, { offset, end }: Span): Promise<void> {
    const bytes = await this.#read(segment, offset, end - offset);
    if (bytes.length === 0) return;
    await this.#overwrite(segment, bytes, offset);
    this.report('page_cache', `rewrote ${end - offset} bytes ${placeText({ segment, offset })} from the page cache`);
  }

  /**
   * Covers a hole with a record that readers skip, or with a seal if no record follows. From then on nothing shows that records
   * were lost there, so the caller must have made every live record durable elsewhere.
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
      // The next record links to the checksum of a lost header. The unused group field gives the filler that checksum.
      header.group = wordForSyndrome(checksum ^ next_link, GROUP_TO_CHECKSUM_BYTES);
      assert(writeRecordHeader(view, 0, offset, seed, header) === next_link, 'the filler keeps the chain of links');
    }
    await this.#overwrite(segment, bytes, offset);
    this.logger.warn(
      `log repair: covered ${end - offset} unreadable bytes ${placeText({ segment, offset })}, which are no longer needed`,
    );
  }

  /** Counts and logs a repair. */
  report(source: RepairSource, what: string): void {
    this.repairs[source] += 1;
    this.logger.warn(`log repair: ${what}; check the disk`);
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

  /** Runs `work` while no engine has the folder. A folder that does not exist yet needs no repair. */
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
      throw new PhxError('LOG_IO', `cannot open the log in ${this.folder}: ${reasonOf(cause)}`, { cause });
    }
  }

  /** Returns no bytes if the disk refuses to read some of them. */
  async #read(segment: number, offset: number, length: number): Promise<Buffer> {
    const bytes = Buffer.alloc(length);
    try {
      return bytes.subarray(0, await this.#files.read(this.#pathOf(segment), bytes, offset, false));
    } catch (error) {
      if (!hasCode(error, 'EIO')) throw error;
      return Buffer.alloc(0);
    }
  }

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
        if (!hasCode(error, 'EIO')) throw error;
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
      if (['ENOENT', 'EMFILE', 'ENFILE'].some((code) => hasCode(cause, code))) throw cause;
      const message = `cannot write the repair ${placeText({ segment, offset })}: ${reasonOf(cause)}`;
      throw new PhxError('LOG_POISONED', message, { cause });
    }
  }

  #pathOf(segment: number): string {
    return join(this.folder, segmentName(segment));
  }
}

/** A position for a log line. */
export function placeText({ segment, offset }: RecordPosition): string {
  return `at byte ${offset} of segment ${segment}`;
}

/** The message of an error. */
export function reasonOf(error: unknown): string {
  return errorMessage(error);
}

function ignoreMissing(error: unknown): undefined {
  if (!hasCode(error, 'ENOENT')) throw error;
}

/**
 * Manages the segment files that are not part of the log. The spare is the next segment. Retired files are removed
 * segments that are kept to become spares. A spare has its full size and all its blocks have been written before,
 * because overwriting blocks is faster than growing a file and cannot fail for lack of space.
 */
import { join } from 'node:path';
import { assert } from '../../errors.js';
import type { LogOptions } from '../engine.js';
import type { LogFile, LogFiles } from '../files.js';
import {
  checkSegmentHeader,
  encodeSegmentHeader,
  FORMAT_VERSION,
  retiredSegmentName,
  SEGMENT_HEADER_BYTES,
  segmentName,
  segmentOfRetiredName,
  segmentOfSpareName,
  spareSegmentName,
} from '../format/format.js';

/** Number of retired files that may be kept regardless of demand. */
export const RETIRED_MIN = 2;
/** When the demand for retired files falls, the estimate moves by 1 / DEMAND_SMOOTHING of the difference. */
const DEMAND_SMOOTHING = 10;
const FILL_BYTES = 1024 * 1024;
const FILL_SYNC_BYTES = 4 * 1024 * 1024;

const ZEROS = Buffer.alloc(FILL_BYTES);

interface Spare {
  readonly id: number;
  readonly file: LogFile;
}

/** The log options that determine its segment files. */
export type SpareOptions = Required<Pick<LogOptions, 'folder' | 'identity' | 'segment_bytes' | 'retired_max'>>;

/** Prepares the spare, and recycles the files of removed segments. */
export class SpareSegments {
  /** Bytes that were written to prepare segments. */
  written_bytes = 0;
  private readonly files: LogFiles;
  private readonly options: SpareOptions;
  private spare: Spare | null = null;
  /** Ids in the names of the retired files. */
  private readonly retired: number[] = [];
  /** Segments started since the last removal. */
  private begun = 0;
  /** Estimated number of segments started between two removals. One truncation may remove many at once. */
  private expected = 0;

  constructor(files: LogFiles, options: SpareOptions) {
    this.files = files;
    this.options = options;
  }

  get disk_bytes(): number {
    return (this.retired.length + (this.spare === null ? 0 : 1)) * this.options.segment_bytes;
  }

  has(id: number): boolean {
    return this.spare?.id === id;
  }

  /** Adopts the previous process's retired files, and its spare if valid for segment `next`. Deletes the rest. */
  async adopt(names: readonly string[], next: number): Promise<void> {
    for (const name of names) {
      const spare = segmentOfSpareName(name);
      const retired = segmentOfRetiredName(name);
      if (spare !== null && (spare !== next || !(await this.adoptSpare(name, spare)))) await this.unlink(name);
      if (retired !== null && !(await this.adoptRetired(name, retired))) await this.unlink(name);
    }
  }

  /**
   * Prepares the spare for segment `id`. On failure, deletes the partial file and rejects with the I/O error. The
   * deletion can be slow, so `onError` gets the error before it starts.
   */
  async prepare(id: number, onError?: (error: unknown) => void): Promise<void> {
    assert(this.spare === null, 'one spare at a time');
    const { folder, identity, segment_bytes } = this.options;
    const path = join(folder, spareSegmentName(id));
    const file = await this.openBlank(path, onError);
    try {
      await file.write([encodeSegmentHeader(identity, id, segment_bytes)], 0);
      await file.sync();
    } catch (error) {
      onError?.(error);
      await file.close();
      await this.files.unlink(path);
      throw error;
    }
    this.written_bytes += SEGMENT_HEADER_BYTES;
    this.spare = { id, file };
  }

  /**
   * Durably renames the spare into the log. The caller must call `taken` in the same synchronous step in which it
   * switches to the segment. Until then the file still counts as the spare, so no other is prepared.
   */
  async take(id: number): Promise<LogFile> {
    const spare = this.spare;
    assert(spare !== null && spare.id === id, `the spare is segment ${id}`);
    const { folder } = this.options;
    await this.files.rename(join(folder, spareSegmentName(id)), join(folder, segmentName(id)));
    await this.files.syncFolder(folder);
    return spare.file;
  }

  /** Completes `take`: the file no longer counts as the spare, so the next spare may be prepared. */
  taken(): void {
    assert(this.spare !== null, 'a spare was taken');
    this.spare = null;
    this.begun++;
  }

  /**
   * Updates `expected`, the estimate of how many retired files are needed. Call it before segments are removed. The
   * estimate rises immediately and decays slowly.
   */
  updateDemand(): void {
    if (this.begun === 0) return;
    this.expected = Math.max(
      this.begun,
      Math.floor((this.expected * (DEMAND_SMOOTHING - 1) + this.begun) / DEMAND_SMOOTHING),
    );
    this.begun = 0;
  }

  /** Keeps the file of a removed segment for reuse, or deletes it. The caller must sync the folder. */
  async retire(id: number, size_bytes: number, reusable: boolean): Promise<void> {
    const name = segmentName(id);
    if (!reusable || size_bytes !== this.options.segment_bytes || !this.can_retire) {
      await this.unlink(name);
      return;
    }
    const { folder } = this.options;
    await this.files.rename(join(folder, name), join(folder, retiredSegmentName(id)));
    this.retired.push(id);
  }

  async close(): Promise<void> {
    await this.spare?.file.close();
  }

  /** Whether a further retired file can be kept. */
  private get can_retire(): boolean {
    return this.retired.length < Math.max(RETIRED_MIN, Math.min(this.options.retired_max, this.expected));
  }

  /** Returns a full-size, fully written file at `path`: a retired file if there is one, otherwise a new one. */
  private async openBlank(path: string, onError?: (error: unknown) => void): Promise<LogFile> {
    const retired = this.retired[0];
    if (retired !== undefined) {
      const old_path = join(this.options.folder, retiredSegmentName(retired));
      const file = await this.files.open(old_path);
      try {
        await this.files.rename(old_path, path);
      } catch (error) {
        onError?.(error);
        await file.close();
        throw error;
      }
      this.retired.shift();
      return file;
    }
    const file = await this.files.create(path, this.options.segment_bytes);
    try {
      await this.fill(file);
      this.written_bytes += this.options.segment_bytes;
      return file;
    } catch (error) {
      onError?.(error);
      await file.close();
      await this.files.unlink(path);
      throw error;
    }
  }

  private async fill(file: LogFile): Promise<void> {
    const { segment_bytes } = this.options;
    for (let at = 0; at < segment_bytes; ) {
      const bytes = Math.min(FILL_BYTES, segment_bytes - at);
      await file.write([ZEROS.subarray(0, bytes)], at);
      at += bytes;
      if (at % FILL_SYNC_BYTES === 0 || at === segment_bytes) await file.sync();
    }
  }

  private async adoptSpare(name: string, id: number): Promise<boolean> {
    const file = await this.files.open(join(this.options.folder, name));
    const adopted = await this.makeDurable(file, id).catch(async (error: unknown) => {
      await file.close();
      throw error;
    });
    if (adopted) this.spare = { id, file };
    else await file.close();
    return adopted;
  }

  /** Rewrites and syncs the header of a spare. Returns false if the file is not a valid spare for segment `id`. */
  private async makeDurable(file: LogFile, id: number): Promise<boolean> {
    const { identity, segment_bytes } = this.options;
    if ((await file.size()) !== segment_bytes) return false;
    const block = Buffer.alloc(SEGMENT_HEADER_BYTES);
    await file.read(block, 0);
    const header = checkSegmentHeader(block, identity, id);
    if (header === null || header.version !== FORMAT_VERSION || header.segment_bytes !== segment_bytes) return false;
    // The header may exist only in the page cache, after a sync that failed or never ran.
    await file.write([block], 0);
    await file.sync();
    return true;
  }

  private async adoptRetired(name: string, id: number): Promise<boolean> {
    if (!this.can_retire) return false;
    const file = await this.files.open(join(this.options.folder, name));
    const size_bytes = await file.size().finally(() => file.close());
    const usable = size_bytes === this.options.segment_bytes;
    if (usable) this.retired.push(id);
    return usable;
  }

  private unlink(name: string): Promise<void> {
    return this.files.unlink(join(this.options.folder, name));
  }
}

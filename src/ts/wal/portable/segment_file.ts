/**
 * Manages the descriptors of segment files. A log may have more segments than the process may have open files, so the
 * least recently read ones are closed, and reopened on demand.
 */
import { assert } from '../../errors.js';
import { isLackOfDescriptors, type LogFile, type LogFiles } from '../files.js';

/** Maximum number of idle segment files that stay open. */
const SEALED_OPEN_MAX = 256;

/** An LRU pool of the open segment files that may be closed. */
export class OpenFiles {
  readonly files: LogFiles;
  /** Ordered from least to most recently used. */
  private readonly idle = new Set<SegmentFile>();

  constructor(files: LogFiles) {
    this.files = files;
  }

  /** Wraps an open file, which stays open until it is released. */
  adopt(path: string, file: LogFile): SegmentFile {
    return new SegmentFile(this, path, file);
  }

  /** Opens a file. If descriptors have run out, closes idle files and tries once more. */
  async open(path: string): Promise<LogFile> {
    try {
      return await this.files.open(path);
    } catch (error) {
      if (!isLackOfDescriptors(error)) throw error;
    }
    await this.closeAllBut(SEALED_OPEN_MAX / 4);
    return this.files.open(path);
  }

  /** Adds an idle file, which the pool may close. */
  async add(file: SegmentFile): Promise<void> {
    this.idle.add(file);
    if (this.idle.size > SEALED_OPEN_MAX) await this.closeAllBut(SEALED_OPEN_MAX);
  }

  /** Removes a file from the pool, so that the pool does not close it. */
  remove(file: SegmentFile): void {
    this.idle.delete(file);
  }

  private async closeAllBut(kept: number): Promise<void> {
    for (const file of this.idle) {
      if (this.idle.size <= kept) return;
      await file.close();
    }
  }
}

/** A segment file that is reopened on demand if the pool has closed it. */
export class SegmentFile {
  private readonly pool: OpenFiles;
  private readonly path: string;
  private handle: LogFile | null;
  private opening: Promise<LogFile> | null = null;
  /** The file must stay open, because it is being written or is about to be unlinked. */
  private is_kept_open = true;
  private reads = 0;

  constructor(pool: OpenFiles, path: string, handle: LogFile) {
    this.pool = pool;
    this.path = path;
    this.handle = handle;
  }

  /** The open file. Available only while it is kept open. */
  get writable(): LogFile {
    assert(this.is_kept_open && this.handle !== null, 'the file is open');
    return this.handle;
  }

  /** Like `LogFile.read`, but reopens the file if necessary. */
  async read(target: Uint8Array, position: number): Promise<number> {
    this.reads++;
    this.pool.remove(this);
    try {
      const file = await this.opened();
      return await file.read(target, position);
    } finally {
      this.reads--;
      await this.markIdle();
    }
  }

  /** Opens the file and keeps it open, so that reads still work after it is unlinked. */
  async keepOpen(): Promise<void> {
    this.is_kept_open = true;
    this.pool.remove(this);
    try {
      await this.opened();
    } catch (error) {
      this.is_kept_open = false;
      throw error;
    }
  }

  /** Allows the pool to close the file. It must not be written afterwards. */
  async release(): Promise<void> {
    this.is_kept_open = false;
    await this.markIdle();
  }

  /** Closes the file if it is open. No read may be in flight. */
  async close(): Promise<void> {
    this.pool.remove(this);
    const { handle } = this;
    this.handle = null;
    await handle?.close();
  }

  private async markIdle(): Promise<void> {
    if (this.reads === 0 && !this.is_kept_open && this.handle !== null) await this.pool.add(this);
  }

  private async opened(): Promise<LogFile> {
    if (this.handle !== null) return this.handle;
    this.opening ??= this.pool.open(this.path).finally(() => {
      this.opening = null;
    });
    this.handle = await this.opening;
    return this.handle;
  }
}

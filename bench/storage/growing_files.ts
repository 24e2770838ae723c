import type { FolderLock, LogFile, LogFiles } from '../../src/ts/wal/files.js';
import { SEGMENT_HEADER_BYTES } from '../../src/ts/wal/format/format.js';
import { NodeFiles } from '../../src/ts/wal/node_files.js';

/**
 * A file system on which segments grow instead of being preallocated or reused. The portable engine works as usual on
 * it, but each sync must also persist new blocks. It is the baseline that shows the gain of preallocation.
 */
export class GrowingFiles implements LogFiles {
  readonly #files = new NodeFiles();

  async create(path: string, bytes: number): Promise<LogFile> {
    const file = await this.#files.create(path, bytes);
    return path.endsWith('.seg.new') ? new GrowingFile(file) : file;
  }

  /** Empties a retired segment (one whose entries were all truncated) when the engine opens it for reuse. */
  async open(path: string): Promise<LogFile> {
    return path.endsWith('.seg.old') ? new GrowingFile(await this.#files.create(path, 0)) : this.#files.open(path);
  }

  makeFolder(folder: string): Promise<void> {
    return this.#files.makeFolder(folder);
  }

  lockFolder(folder: string): Promise<FolderLock> {
    return this.#files.lockFolder(folder);
  }

  list(folder: string): Promise<string[]> {
    return this.#files.list(folder);
  }

  rename(from: string, to: string): Promise<void> {
    return this.#files.rename(from, to);
  }

  unlink(path: string): Promise<void> {
    return this.#files.unlink(path);
  }

  syncFolder(folder: string): Promise<void> {
    return this.#files.syncFolder(folder);
  }
}

/** Drops the writes that precede the segment header, which are the zeros of the preallocation. */
class GrowingFile implements LogFile {
  readonly #file: LogFile;
  #has_header = false;

  constructor(file: LogFile) {
    this.#file = file;
  }

  async write(buffers: readonly Uint8Array[], position: number): Promise<void> {
    if (position === 0 && buffers[0]?.length === SEGMENT_HEADER_BYTES) this.#has_header = true;
    if (this.#has_header) await this.#file.write(buffers, position);
  }

  async sync(): Promise<void> {
    if (this.#has_header) await this.#file.sync();
  }

  size(): Promise<number> {
    return this.#file.size();
  }

  read(target: Uint8Array, position: number): Promise<number> {
    return this.#file.read(target, position);
  }

  close(): Promise<void> {
    return this.#file.close();
  }
}

import { basename } from 'node:path';
import type { FolderLock, LogFile, LogFiles } from '../../src/ts/wal/files.js';

interface MemoryFile {
  written: Buffer;
  synced: Buffer;
  /** Ranges that were written since the last sync. */
  dirty: { readonly start: number; readonly end: number }[];
}

/** An in-memory disk that loses unsynced writes at a power cut. Name changes are durable immediately. */
export class VolatileFiles implements LogFiles {
  /** Number of modifying calls so far. */
  calls = 0;
  /** Once `calls` reaches this number, every modifying call fails, as after a power cut. */
  power_until = Number.POSITIVE_INFINITY;
  #files = new Map<string, MemoryFile>();

  /** Returns the disk as it would be after a power cut ('synced') or after a process kill ('written'). */
  copy(kept: 'synced' | 'written'): VolatileFiles {
    const copied = new VolatileFiles();
    for (const [name, file] of this.#files) {
      copied.#files.set(name, { written: Buffer.from(file[kept]), synced: Buffer.from(file[kept]), dirty: [] });
    }
    return copied;
  }

  makeFolder(): Promise<void> {
    return Promise.resolve();
  }

  lockFolder(): Promise<FolderLock> {
    return Promise.resolve({ release: () => Promise.resolve() });
  }

  list(): Promise<string[]> {
    return Promise.resolve([...this.#files.keys()]);
  }

  async open(path: string): Promise<LogFile> {
    const file = this.#files.get(basename(path));
    if (file === undefined) throw Object.assign(new Error(`ENOENT: ${path}`), { code: 'ENOENT' });
    return this.#handle(file);
  }

  async create(path: string): Promise<LogFile> {
    this.#countCall();
    const file = { written: Buffer.alloc(0), synced: Buffer.alloc(0), dirty: [] };
    this.#files.set(basename(path), file);
    return this.#handle(file);
  }

  async rename(from: string, to: string): Promise<void> {
    this.#countCall();
    const file = this.#files.get(basename(from));
    if (file === undefined) throw new Error(`ENOENT: ${from}`);
    this.#files.delete(basename(from));
    this.#files.set(basename(to), file);
  }

  async unlink(path: string): Promise<void> {
    this.#countCall();
    this.#files.delete(basename(path));
  }

  async syncFolder(): Promise<void> {
    this.#countCall();
  }

  #countCall(): void {
    if (this.calls >= this.power_until) throw new Error('EIO: the power is gone');
    this.calls += 1;
  }

  #handle(file: MemoryFile): LogFile {
    return {
      size: () => Promise.resolve(file.written.length),
      read: (target, position) => Promise.resolve(file.written.copy(target, 0, position)),
      write: async (buffers, position) => {
        this.#countCall();
        const bytes = Buffer.concat(buffers);
        const end = position + bytes.length;
        file.written = grown(file.written, end);
        bytes.copy(file.written, position);
        file.dirty.push({ start: position, end });
      },
      sync: async () => {
        this.#countCall();
        file.synced = grown(file.synced, file.written.length);
        for (const { start, end } of file.dirty.splice(0)) file.written.copy(file.synced, start, start, end);
      },
      close: () => Promise.resolve(),
    };
  }
}

function grown(bytes: Buffer, length: number): Buffer {
  return length <= bytes.length ? bytes : Buffer.concat([bytes, Buffer.alloc(length - bytes.length)]);
}

/** Implements `LogFiles` on the real file system. File I/O runs on libuv's thread pool, not on the event loop. */
import { close, constants, fdatasync, fstat, fsync, open, read, write, writev } from 'node:fs';
import { mkdir, readdir, statfs, unlink } from 'node:fs/promises';
import { dirname } from 'node:path';
import { FOLDER_SYNC_FLAGS, renamePath } from '../common/platform.js';
import type { FolderLock, LogFile, LogFiles } from './files.js';
import { lockFolder } from './folder_lock.js';

type Done<T> = (error: Error | null, value: T) => void;

function call<T>(start: (done: Done<T>) => void): Promise<T> {
  return new Promise((resolve, reject) => {
    start((error, value) => (error === null || error === undefined ? resolve(value) : reject(error)));
  });
}

class NodeFile implements LogFile {
  private readonly descriptor: number;

  constructor(descriptor: number) {
    this.descriptor = descriptor;
  }

  async size(): Promise<number> {
    const stat = await call<{ size: number }>((done) => fstat(this.descriptor, done));
    return stat.size;
  }

  async read(target: Uint8Array, position: number): Promise<number> {
    let filled = 0;
    while (filled < target.length) {
      const at = filled;
      const bytes = await call<number>((done) =>
        read(this.descriptor, target, at, target.length - at, position + at, done),
      );
      if (bytes === 0) break;
      filled += bytes;
    }
    return filled;
  }

  async write(buffers: readonly Uint8Array[], position: number): Promise<void> {
    let total = 0;
    for (const buffer of buffers) total += buffer.length;
    const written = await call<number>((done) => writev(this.descriptor, [...buffers], position, done));
    let skip = written;
    if (written === total) return;
    let at = position;
    for (const buffer of buffers) {
      const done = Math.min(skip, buffer.length);
      skip -= done;
      await this.writeRest(buffer, done, at);
      at += buffer.length;
    }
  }

  async sync(): Promise<void> {
    await call<void>((done) => fdatasync(this.descriptor, (error) => done(error, undefined)));
  }

  async close(): Promise<void> {
    await closeDescriptor(this.descriptor);
  }

  /** Finishes a short write of `buffer` from index `from`. `position` is the file offset of the buffer's first byte. */
  private async writeRest(buffer: Uint8Array, from: number, position: number): Promise<void> {
    let at = from;
    while (at < buffer.length) {
      const start = at;
      at += await call<number>((done) =>
        write(this.descriptor, buffer, start, buffer.length - start, position + start, done),
      );
    }
  }
}

async function openDescriptor(path: string, flags: number): Promise<number> {
  return call<number>((done) => open(path, flags, 0o640, done));
}

function closeDescriptor(descriptor: number): Promise<void> {
  return call<void>((done) => close(descriptor, (error) => done(error ?? null, undefined)));
}

/** Opens an existing file read-only. */
export async function openToRead(path: string): Promise<LogFile> {
  return new NodeFile(await openDescriptor(path, constants.O_RDONLY));
}

/** The real file system. */
export class NodeFiles implements LogFiles {
  /** Open descriptors of the locked folders, so that syncing one cannot fail for lack of descriptors. */
  private readonly folders = new Map<string, number>();

  async makeFolder(folder: string): Promise<void> {
    try {
      await mkdir(folder);
    } catch (error) {
      if (!(error instanceof Error && 'code' in error && error.code === 'EEXIST')) throw error;
    }
    // Sync even if the folder existed: the process that created it may have died before its name was durable.
    await this.syncFolder(dirname(folder));
  }

  async lockFolder(folder: string): Promise<FolderLock> {
    const lock = await lockFolder(folder);
    try {
      const descriptor = await openDescriptor(folder, FOLDER_SYNC_FLAGS);
      this.folders.set(folder, descriptor);
      const release = async (): Promise<void> => {
        this.folders.delete(folder);
        await closeDescriptor(descriptor);
        await lock.release();
      };
      return { release };
    } catch (error) {
      await lock.release();
      throw error;
    }
  }

  list(folder: string): Promise<string[]> {
    return readdir(folder);
  }

  async open(path: string): Promise<LogFile> {
    return new NodeFile(await openDescriptor(path, constants.O_RDWR));
  }

  async create(path: string, bytes: number): Promise<LogFile> {
    const { bavail, bsize } = await statfs(dirname(path));
    if (bavail * bsize < bytes)
      throw Object.assign(new Error(`not enough disk space for ${bytes} bytes`), { code: 'ENOSPC' });
    return new NodeFile(await openDescriptor(path, constants.O_RDWR | constants.O_CREAT | constants.O_TRUNC));
  }

  rename(from: string, to: string): Promise<void> {
    return renamePath(from, to);
  }

  unlink(path: string): Promise<void> {
    return unlink(path);
  }

  async syncFolder(folder: string): Promise<void> {
    const open = this.folders.get(folder);
    const descriptor = open ?? (await openDescriptor(folder, FOLDER_SYNC_FLAGS));
    try {
      await call<void>((done) => fsync(descriptor, (error) => done(error, undefined)));
    } finally {
      if (open === undefined) await closeDescriptor(descriptor);
    }
  }
}

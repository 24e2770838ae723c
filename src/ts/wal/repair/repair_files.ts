/** File access for checking and repairing a log. It works by path, so it is independent of the engine. */
import { closeSync, constants, fdatasync, openSync, writeSync } from 'node:fs';
import { type FileHandle, open, readdir, stat } from 'node:fs/promises';
import { promisify } from 'node:util';
import { systemCode } from '../../common/files/disk.js';
import type { FolderLock } from '../files.js';
import { lockFolder } from '../folder_lock.js';

/** Direct I/O needs offsets, lengths and memory that are aligned to the disk's blocks. */
const ALIGNMENT_BYTES = 4096;

/** The file operations of a repair. They fail with file system errors; ENOENT means the engine removed the file. */
export interface RepairFiles {
  list(folder: string): Promise<string[]>;
  lockFolder(folder: string): Promise<FolderLock>;
  size(path: string): Promise<number>;
  /** Fills `target` and returns the bytes read, fewer only at the end of file. `direct` bypasses the page cache. */
  read(path: string, target: Uint8Array, position: number, direct: boolean): Promise<number>;
  /** Overwrites bytes of an existing file and syncs them. */
  overwrite(path: string, bytes: Uint8Array, position: number): Promise<void>;
}

/** The real file system. */
export class NodeRepairFiles implements RepairFiles {
  /** False where the platform or the file system has no direct I/O. */
  #has_direct = constants.O_DIRECT !== undefined;
  /** Memory for direct reads, kept between them. Null while a read uses it. */
  #aligned: Uint8Array | null = null;

  list(folder: string): Promise<string[]> {
    return readdir(folder);
  }

  lockFolder(folder: string): Promise<FolderLock> {
    return lockFolder(folder);
  }

  async size(path: string): Promise<number> {
    return (await stat(path)).size;
  }

  async read(path: string, target: Uint8Array, position: number, direct: boolean): Promise<number> {
    if (direct && this.#has_direct) {
      try {
        return await this.#readDirect(path, target, position);
      } catch (error) {
        if (systemCode(error) !== 'EINVAL') throw error;
        this.#has_direct = false;
      }
    }
    return withFile(path, constants.O_RDONLY, async (file) => {
      let filled = 0;
      while (filled < target.length) {
        const { bytesRead } = await file.read(target, filled, target.length - filled, position + filled);
        if (bytesRead === 0) break;
        filled += bytesRead;
      }
      return filled;
    });
  }

  async overwrite(path: string, bytes: Uint8Array, position: number): Promise<void> {
    // The engine reuses the files of removed segments, and this write must not hit a reused file. The open and the
    // write are synchronous, so no append can start between them. Reusing a file takes several syncs and a switch to a
    // new segment, which cannot happen in that time without appends.
    const descriptor = openSync(path, constants.O_WRONLY);
    try {
      for (let at = 0; at < bytes.length; ) at += writeSync(descriptor, bytes, at, bytes.length - at, position + at);
      await promisify(fdatasync)(descriptor);
    } finally {
      closeSync(descriptor);
    }
  }

  async #readDirect(path: string, target: Uint8Array, position: number): Promise<number> {
    const skipped = position % ALIGNMENT_BYTES;
    const length = Math.ceil((skipped + target.length) / ALIGNMENT_BYTES) * ALIGNMENT_BYTES;
    const aligned = this.#aligned !== null && this.#aligned.length >= length ? this.#aligned : alignedBytes(length);
    this.#aligned = null;
    const { bytesRead } = await withFile(path, constants.O_RDONLY | constants.O_DIRECT, (file) =>
      file.read(aligned, 0, length, position - skipped),
    );
    const bytes = aligned.subarray(skipped, Math.min(bytesRead, skipped + target.length));
    target.set(bytes);
    this.#aligned = aligned;
    return bytes.length;
  }
}

/** V8 maps whole pages for a resizable buffer. An ordinary buffer comes from malloc and is not aligned. */
function alignedBytes(length: number): Uint8Array {
  return new Uint8Array(Reflect.construct(ArrayBuffer, [length, { maxByteLength: length }]), 0, length);
}

async function withFile<T>(path: string, flags: number, use: (file: FileHandle) => Promise<T>): Promise<T> {
  const file = await open(path, flags);
  try {
    return await use(file);
  } finally {
    await file.close();
  }
}

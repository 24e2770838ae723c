import { isDiskFull, systemCode } from '../common/files/disk.js';

/**
 * The file operations that the portable (TypeScript) log engine uses. `node_files.ts` implements them on the real disk,
 * and simulators supply their own. Methods reject with the implementation's errors, which the engine wraps.
 */
export interface LogFiles {
  /** Creates the folder (but not its parent) if it is missing, and makes its name durable. */
  makeFolder(folder: string): Promise<void>;

  /** Locks the folder. Rejects with PhxError LOG_LOCKED if it is already locked. */
  lockFolder(folder: string): Promise<FolderLock>;

  /** Names of the files in the folder, in any order. */
  list(folder: string): Promise<string[]>;

  /** Opens an existing file for reading and writing. */
  open(path: string): Promise<LogFile>;

  /**
   * Creates or truncates a file that will grow to `bytes`, and opens it for reading and writing. Rejects if the disk
   * lacks that much free space, because finding out by writing would fill the disk for all other programs too.
   */
  create(path: string, bytes: number): Promise<LogFile>;

  /** Renames within one folder. Durable after `syncFolder`. */
  rename(from: string, to: string): Promise<void>;

  /** Removes a file. Durable after `syncFolder`. A handle that is open stays readable. */
  unlink(path: string): Promise<void>;

  /** Makes creations, renames and removals in the folder durable. */
  syncFolder(folder: string): Promise<void>;
}

/** An exclusive lock on a log folder. */
export interface FolderLock {
  release(): Promise<void>;
}

/** An open file. */
export interface LogFile {
  size(): Promise<number>;

  /** Fills `target` from `position` on; returns the bytes read, fewer only at the end of the file. */
  read(target: Uint8Array, position: number): Promise<number>;

  /** Writes all buffers consecutively from `position`, growing the file as needed. */
  write(buffers: readonly Uint8Array[], position: number): Promise<void>;

  /** Makes the written data durable, with the metadata needed to read it (fdatasync). */
  sync(): Promise<void>;

  close(): Promise<void>;
}

/** Whether the disk, the quota or the file descriptors are exhausted. Unlike other errors, these are transient. */
export function isLackOfSpace(error: unknown): boolean {
  return isDiskFull(error) || isLackOfDescriptors(error);
}

/** Whether the process or the system has reached its limit of open files. */
export function isLackOfDescriptors(error: unknown): boolean {
  const code = systemCode(error);
  return code === 'EMFILE' || code === 'ENFILE';
}

/** File system helpers that the write-ahead log, the servers and the consumer share. */
import { statfsSync } from 'node:fs';
import { open, realpath, stat } from 'node:fs/promises';
import { constants } from 'node:os';
import { dirname } from 'node:path';
import { getSystemErrorMap } from 'node:util';
import { errorMessage } from '../../errors.js';
import { FOLDER_SYNC_FLAGS } from '../platform.js';

/**
 * The errors that mean that a folder cannot be synced: this user may not open it, or its file system lacks support.
 * The last two come from Windows.
 */
const UNSYNCABLE_CODES: readonly unknown[] = ['EACCES', 'EPERM', 'EROFS', 'EINVAL', 'ENOTSUP', 'EBUSY', 'EISDIR'];

/** A disk counts as nearly full once its free space is below both of these. */
const DISK_FREE_MIN = { fraction: 0.05, bytes: 5 * 2 ** 30 };

/** Whether a file operation failed because the disk is full or the quota is used up. */
export function isDiskFull(error: unknown): boolean {
  const code = systemCode(error);
  return code === 'ENOSPC' || code === 'EDQUOT';
}

/** The size of the file system that holds a folder, and the space left for this user. Null if they cannot be read. */
export function diskSpace(folder: string): { free_bytes: number; total_bytes: number } | null {
  try {
    const { bavail, blocks, bsize } = statfsSync(folder);
    return { free_bytes: bavail * bsize, total_bytes: blocks * bsize };
  } catch {
    return null;
  }
}

/** Whether a disk has so little free space that the cluster's status warns of it. */
export function isNearlyFull(free_bytes: number, total_bytes: number): boolean {
  return free_bytes < Math.min(DISK_FREE_MIN.bytes, DISK_FREE_MIN.fraction * total_bytes);
}

/** The name of a system error, such as `ENOENT`; undefined for any other value. */
export function systemCode(error: unknown): unknown {
  if (!(error instanceof Error) || !('code' in error)) return undefined;
  // Node.js has no name for EDQUOT: its code reads "Unknown system error -122".
  return 'errno' in error && error.errno === -constants.errno.EDQUOT ? 'EDQUOT' : error.code;
}

/** Describes why a file operation failed, without the code, system call and path that Node.js puts into its message. */
export function fileProblem(error: unknown): string {
  const code = systemCode(error);
  if (code === 'EISDIR') return 'it is a directory';
  if (code === 'EDQUOT') return 'the disk quota is used up';
  return getSystemErrorMap().get(Object(error).errno)?.[1] ?? errorMessage(error);
}

/**
 * Syncs a folder and its ancestors on the same file system, so that its path and the names in it survive a power cut.
 * Every ancestor is synced, because another program, or an earlier run of this one that crashed, may have created it
 * without syncing it.
 */
export async function syncFolderAndAncestors(folder: string): Promise<void> {
  let path = await realpath(folder);
  const { dev } = await stat(path);
  for (;;) {
    await syncFolder(path).catch((error: unknown) => {
      if (!UNSYNCABLE_CODES.includes(systemCode(error))) throw error;
    });
    const parent = dirname(path);
    if (parent === path || (await stat(parent)).dev !== dev) return;
    path = parent;
  }
}

/** Makes the creations, renames and removals in a folder durable. */
export async function syncFolder(folder: string): Promise<void> {
  const handle = await open(folder, FOLDER_SYNC_FLAGS);
  try {
    await handle.sync();
  } finally {
    await handle.close();
  }
}

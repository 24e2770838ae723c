/** What differs between Linux, which is for production, and Windows and macOS, which are for development. */
import { constants, type Stats } from 'node:fs';
import { type FileHandle, open, rename } from 'node:fs/promises';
import { setTimeout as delay } from 'node:timers/promises';

/** Whether this is Windows, where Node.js has no Unix sockets, file modes or user ids. */
export const IS_WINDOWS: boolean = process.platform === 'win32';

/** Whether a process can reach an open folder by the short path /proc/self/fd/N. */
export const HAS_DESCRIPTOR_PATHS: boolean = process.platform === 'linux';

/** The flags that open a folder for a sync. Windows needs write access for that, which other systems refuse. */
export const FOLDER_SYNC_FLAGS: number = IS_WINDOWS ? constants.O_RDWR : constants.O_RDONLY;

/** Flags of libuv for Windows, which Node.js passes on but does not export. */
const UV_FS_O_TEMPORARY = 0x40;
const UV_FS_O_EXLOCK = 0x1000_0000;

const IN_USE_CODES: readonly unknown[] = ['EPERM', 'EACCES', 'EBUSY'];
const RENAME_PAUSES_MS: readonly number[] = [10, 20, 50, 100, 200, 500, 1_000, 1_000, 2_000];

/**
 * Renames a file or a folder. Windows refuses while a reader or a virus scanner has the target open, or a file in the
 * folder, so there the call retries for about five seconds.
 */
export async function renamePath(from: string, to: string): Promise<void> {
  for (const pause_ms of IS_WINDOWS ? RENAME_PAUSES_MS : []) {
    try {
      return await rename(from, to);
    } catch (error) {
      if (!IN_USE_CODES.includes(Object(error).code)) throw error;
    }
    await delay(pause_ms);
  }
  await rename(from, to);
}

/**
 * Opens or creates a file on Windows, so that any other attempt to open it fails with EBUSY. Windows deletes the file
 * when the handle closes, even by a crash.
 */
export function openUnshared(path: string): Promise<FileHandle> {
  return open(path, constants.O_RDWR | constants.O_CREAT | UV_FS_O_EXLOCK | UV_FS_O_TEMPORARY);
}

/** Returns a new name for a pipe on Windows. With forward slashes, it counts as a socket path in an address. */
export function newPipePath(): string {
  return `//./pipe/phxqueue-${crypto.randomUUID()}`;
}

/**
 * Whether a file belongs to this user and is closed to strangers. Always true on Windows, where a file inherits the
 * access control list of its folder, which Node.js cannot read.
 */
export function isPrivateToUser({ uid, mode }: Stats): boolean {
  return IS_WINDOWS || (uid === process.getuid?.() && (mode & 0o007) === 0);
}

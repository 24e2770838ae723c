/**
 * An exclusive lock on a folder. The holder listens on a Unix socket inside it. The kernel closes the socket when the
 * process ends, even by a crash. A connection attempt therefore succeeds if the lock is held and is refused if the
 * socket file is stale, even across containers. Each contender binds a socket with a random name first and checks the
 * other sockets afterwards, so of two simultaneous contenders at least one sees the other. The native engine uses the
 * same scheme (crates/wal/src/lock.rs).
 *
 * On Windows, the holder keeps a file open that no other process can open.
 */
import { randomBytes } from 'node:crypto';
import { closeSync, constants, openSync } from 'node:fs';
import { chmod, open, readdir, rm, stat, symlink, unlink } from 'node:fs/promises';
import { connect, createServer, type Server } from 'node:net';
import { join, resolve as resolvePath } from 'node:path';
import { systemCode } from '../common/files/disk.js';
import { createSocketFolder } from '../common/net/socket_folder.js';
import { HAS_DESCRIPTOR_PATHS, IS_WINDOWS, openUnshared } from '../common/platform.js';
import { PhxError } from '../errors.js';
import type { FolderLock } from './files.js';

const LOCK_NAME = /^lock-[0-9a-f]{16}$/;
/** The name of the lock on Windows. All names of locks have this length. */
const LOCK_FILE = `lock-${'0'.repeat(16)}`;

/** A Unix socket path is limited to 107 bytes, and to 103 on macOS. See `withSocketPath` for longer ones. */
const SOCKET_PATH_BYTES_MAX = 100;

/** Whether `name` is the file name of a lock, held or stale. */
export function isLockName(name: string): boolean {
  return LOCK_NAME.test(name);
}

/** Whether the folder's lock can be reached only through a symbolic link, which the native engine does not create. */
export function needsLinkToLock(folder: string): boolean {
  return !HAS_DESCRIPTOR_PATHS && !fitsSocket(join(folder, LOCK_FILE));
}

/**
 * Locks the folder.
 *
 * @throws PhxError LOG_LOCKED if this process or another one already holds the lock
 */
export async function lockFolder(folder: string): Promise<FolderLock> {
  if (IS_WINDOWS) return lockWithFile(folder);
  const name = `lock-${randomBytes(8).toString('hex')}`;
  const folderDescriptor = openSync(folder, constants.O_RDONLY | constants.O_DIRECTORY);
  let server: Server | null = null;
  const release = async (): Promise<void> => {
    if (server !== null) await closeServer(server);
    // The server cannot remove its file through a link that is gone. If this fails, the next holder removes it.
    if (needsLinkToLock(folder)) await unlink(join(folder, name)).catch(() => undefined);
    closeSync(folderDescriptor);
  };
  try {
    server = await withSocketPath(folder, folderDescriptor, name, listen);
    // Lets other users probe a leftover socket. Some shared volumes refuse chmod, and the lock works without it.
    await chmod(join(folder, name), 0o666).catch(() => undefined);
    for (const other of await readdir(folder)) {
      if (other === name || !isLockName(other)) continue;
      if (await withSocketPath(folder, folderDescriptor, other, isListening)) {
        throw inUse(folder, other);
      }
      await unlink(join(folder, other)).catch(ignoreMissing);
    }
    // Another contender may have probed our socket before it was listening, and deleted it as stale.
    await stat(join(folder, name)).catch((cause: unknown) => {
      throw new PhxError('LOG_LOCKED', `${folder} is being opened by another process`, { retryable: true, cause });
    });
  } catch (error) {
    await release();
    throw error;
  }
  return { release };
}

/** Returns the name of the lock that a running process holds, or null. Does not modify the folder. */
export async function findHolder(folder: string): Promise<string | null> {
  if (IS_WINDOWS) return (await isFileLocked(join(folder, LOCK_FILE))) ? LOCK_FILE : null;
  const folderDescriptor = openSync(folder, constants.O_RDONLY | constants.O_DIRECTORY);
  try {
    for (const name of await readdir(folder)) {
      if (isLockName(name) && (await withSocketPath(folder, folderDescriptor, name, isListening))) return name;
    }
    return null;
  } finally {
    closeSync(folderDescriptor);
  }
}

async function lockWithFile(folder: string): Promise<FolderLock> {
  const file = await openUnshared(join(folder, LOCK_FILE)).catch((error: unknown) => {
    throw systemCode(error) === 'EBUSY' ? inUse(folder, LOCK_FILE) : error;
  });
  return { release: () => file.close() };
}

/** Errors other than a missing file count as a held lock, to be safe. */
async function isFileLocked(path: string): Promise<boolean> {
  try {
    await (await open(path)).close();
    return false;
  } catch (error) {
    return systemCode(error) !== 'ENOENT';
  }
}

function inUse(folder: string, lock: string): PhxError {
  return new PhxError('LOG_LOCKED', `${folder} is in use by another process (its lock is ${lock})`);
}

function fitsSocket(path: string): boolean {
  return Buffer.byteLength(path) <= SOCKET_PATH_BYTES_MAX;
}

/** Calls `use` with a path to the file that fits a socket: its own, one in /proc, or one through a temporary link. */
async function withSocketPath<T>(
  folder: string,
  folderDescriptor: number,
  file: string,
  use: (path: string) => Promise<T>,
): Promise<T> {
  if (fitsSocket(join(folder, file))) return use(join(folder, file));
  if (HAS_DESCRIPTOR_PATHS) return use(`/proc/self/fd/${folderDescriptor}/${file}`);
  const temporary = await createSocketFolder(join('link', file));
  try {
    await symlink(resolvePath(folder), join(temporary, 'link'));
    return await use(join(temporary, 'link', file));
  } finally {
    // A failure here must not lose a server that already listens.
    await rm(temporary, { recursive: true }).catch(() => undefined);
  }
}

function listen(path: string): Promise<Server> {
  return new Promise((resolve, reject) => {
    const server = createServer((socket) => socket.destroy());
    server.unref();
    server.once('error', reject);
    server.listen({ path }, () => {
      server.off('error', reject);
      resolve(server);
    });
  });
}

/** Closing the server also removes the socket file. */
function closeServer(server: Server): Promise<void> {
  return new Promise((resolve) => {
    server.close(() => resolve());
  });
}

/** Errors other than a refused connection or a missing file count as a held lock, to be safe. */
function isListening(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(path);
    socket.once('connect', () => {
      socket.destroy();
      resolve(true);
    });
    socket.once('error', (error: NodeJS.ErrnoException) => {
      resolve(error.code !== 'ECONNREFUSED' && error.code !== 'ENOENT');
    });
  });
}

function ignoreMissing(error: NodeJS.ErrnoException): void {
  if (error.code !== 'ENOENT') throw error;
}

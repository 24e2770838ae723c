/**
 * An exclusive lock on a folder. The holder listens on a Unix socket inside it. The kernel closes the socket when the
 * process ends, even by a crash. A connection attempt therefore succeeds if the lock is held and is refused if the
 * socket file is stale, even across containers. Each contender binds a socket with a random name first and checks the
 * other sockets afterwards, so of two simultaneous contenders at least one sees the other. The native engine uses the
 * same scheme (crates/wal/src/lock.rs).
 */
import { randomBytes } from 'node:crypto';
import { closeSync, constants, openSync } from 'node:fs';
import { chmod, readdir, stat, unlink } from 'node:fs/promises';
import { connect, createServer, type Server } from 'node:net';
import { join } from 'node:path';
import { PhxError } from '../errors.js';
import type { FolderLock } from './files.js';

const LOCK_NAME = /^lock-[0-9a-f]{16}$/;

/** A Unix socket path is limited to 107 bytes. Longer paths are reached through the folder's descriptor in /proc. */
const SOCKET_PATH_BYTES_MAX = 100;

/** Whether `name` is the file name of a lock, held or stale. */
export function isLockName(name: string): boolean {
  return LOCK_NAME.test(name);
}

/**
 * Locks the folder.
 *
 * @throws PhxError LOG_LOCKED if this process or another one already holds the lock
 */
export async function lockFolder(folder: string): Promise<FolderLock> {
  const name = `lock-${randomBytes(8).toString('hex')}`;
  const folderDescriptor = openSync(folder, constants.O_RDONLY | constants.O_DIRECTORY);
  const socketPath = (file: string): string => socketPathOf(folder, folderDescriptor, file);
  let server: Server | null = null;
  const release = async (): Promise<void> => {
    if (server !== null) await closeServer(server);
    closeSync(folderDescriptor);
  };
  try {
    server = await listen(socketPath(name));
    // Lets other users probe a leftover socket. Some shared volumes refuse chmod, and the lock works without it.
    await chmod(join(folder, name), 0o666).catch(() => undefined);
    for (const other of await readdir(folder)) {
      if (other === name || !isLockName(other)) continue;
      if (await isListening(socketPath(other))) {
        throw new PhxError('LOG_LOCKED', `${folder} is in use by another process (its lock is ${other})`);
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
  const folderDescriptor = openSync(folder, constants.O_RDONLY | constants.O_DIRECTORY);
  try {
    for (const name of await readdir(folder)) {
      if (isLockName(name) && (await isListening(socketPathOf(folder, folderDescriptor, name)))) return name;
    }
    return null;
  } finally {
    closeSync(folderDescriptor);
  }
}

function socketPathOf(folder: string, folderDescriptor: number, file: string): string {
  const path = join(folder, file);
  if (Buffer.byteLength(path) <= SOCKET_PATH_BYTES_MAX) return path;
  if (process.platform === 'linux') return `/proc/self/fd/${folderDescriptor}/${file}`;
  const limit = `the path of its lock socket would exceed ${SOCKET_PATH_BYTES_MAX} bytes`;
  throw new PhxError('LOG_IO', `cannot lock ${folder}: ${limit}; use a shorter path or a symbolic link`);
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

/** The files that a node keeps beside its store's log. */
import { chmod, mkdir, mkdtemp, open, readdir, readFile, rename, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileProblem, syncFolder, systemCode } from '../common/disk.js';
import { SOCKET_PATH_BYTES_MAX } from '../common/net/address.js';
import { PhxError } from '../errors.js';
import { checkComplete } from '../paxos/bootstrap/identity.js';
import { decodeJson, isMemberList, type MemberList } from '../protocol/member_list.js';
import type { FolderLock } from '../wal/files.js';
import { isLockName, lockFolder } from '../wal/folder_lock.js';
import { refuse } from './options.js';

const FILE = 'cluster.json';
const FORMAT = 1;
const SOCKET = 'rpc.sock';
const OWNER_ONLY = 0o700;
const PRIVATE_UMASK = 0o077;

/** A node's place in its cluster. The node needs it before it has read its log, to find its peers. */
export interface NodeRecord {
  /** The node's member id. */
  readonly id: number;
  /** The newest list that the node knows. */
  readonly list: MemberList;
}

/**
 * Lists a folder without the names that an empty one may have: locks, and what file systems and tools leave on a new
 * volume. Rejects with PhxError CONFIG.
 */
export async function folderContents(path: string): Promise<string[]> {
  const names = await readdir(path).catch((error: unknown) =>
    systemCode(error) === 'ENOENT' ? [] : refuseFolder(path, error),
  );
  return names.filter((name) => !isLockName(name) && name !== 'lost+found' && !name.startsWith('.')).sort();
}

function refuseFolder(path: string, error: unknown): never {
  const is_locked = error instanceof PhxError && error.code === 'LOG_LOCKED';
  // `mkdir` reports a file in the folder's place as EEXIST.
  const reason = systemCode(error) === 'EEXIST' ? 'not a directory' : fileProblem(error);
  const problem = is_locked ? 'is in use by another process' : `cannot be used (${reason})`;
  refuse(`the data folder ${path} ${problem}; choose another one with --data`);
}

/** A data folder that this process has locked. */
export class DataFolder {
  readonly path: string;
  readonly #lock: FolderLock;
  #socket_folder: string | null = null;

  private constructor(path: string, lock: FolderLock) {
    this.path = path;
    this.#lock = lock;
  }

  /**
   * Creates the folder if it is missing, and locks it. From then on, the process creates files for their owner alone,
   * because the folder may be a mounted volume that other users can read. Throws PhxError CONFIG.
   */
  static async open(path: string): Promise<DataFolder> {
    process.umask(PRIVATE_UMASK);
    try {
      await mkdir(path, { recursive: true, mode: OWNER_ONLY });
      // A mounted volume may belong to another user, who then decides on its permissions.
      if ((await readdir(path)).length === 0) await chmod(path, OWNER_ONLY).catch(() => undefined);
      return new DataFolder(path, await lockFolder(path));
    } catch (error) {
      return refuseFolder(path, error);
    }
  }

  /** Returns null if the node belongs to no cluster yet. Throws PhxError CONFIG if the folder cannot be used. */
  async read(): Promise<NodeRecord | null> {
    checkComplete(this.path);
    const path = join(this.path, FILE);
    try {
      const { format, id, list } = decodeJson<Record<string, unknown>>(await readFile(path));
      if (format === FORMAT && typeof id === 'number' && isMemberList(list)) return { id, list };
    } catch (error) {
      if (systemCode(error) !== 'ENOENT') refuse(`${path} cannot be read: ${fileProblem(error)}`);
      await this.#checkUnused();
      return null;
    }
    return refuse(`${path} is damaged, or a newer release wrote it`);
  }

  /** Replaces the record durably. Calls must not overlap. */
  async write(record: NodeRecord): Promise<void> {
    const path = join(this.path, FILE);
    try {
      const file = await open(`${path}.new`, 'w');
      try {
        await file.writeFile(`${JSON.stringify({ format: FORMAT, ...record }, null, 2)}\n`);
        await file.sync();
      } finally {
        await file.close();
      }
      await rename(`${path}.new`, path);
      await syncFolder(this.path);
    } catch (cause) {
      throw new PhxError('LOG_IO', `${path} cannot be written: ${fileProblem(cause)}`, { cause });
    }
  }

  /** Returns a path for the RPC socket: in this folder, or in a private temporary one if that path is too long. */
  async socketPath(): Promise<string> {
    const fits = (path: string): boolean => Buffer.byteLength(path) <= SOCKET_PATH_BYTES_MAX;
    if (fits(join(this.path, SOCKET))) return join(this.path, SOCKET);
    const parent = fits(join(tmpdir(), 'phxqueue-XXXXXX', SOCKET)) ? tmpdir() : '/tmp';
    this.#socket_folder ??= await mkdtemp(join(parent, 'phxqueue-'));
    return join(this.#socket_folder, SOCKET);
  }

  /** Releases the lock. */
  async close(): Promise<void> {
    if (this.#socket_folder !== null) await rm(this.#socket_folder, { recursive: true, force: true });
    await this.#lock.release();
  }

  /** The record is the first file that a node writes, so a folder without it must be empty. */
  async #checkUnused(): Promise<void> {
    const names = (await folderContents(this.path)).filter((name) => name !== `${FILE}.new`);
    if (names.includes('identity.json')) {
      refuse(`${this.path} has a store's data but no ${FILE}; start that store with \`phxqueue store -c FILE\``);
    }
    if (names.length === 0) return;
    refuse(`${this.path} is neither empty nor a data folder: it has ${names[0]}; choose another folder with --data`);
  }
}

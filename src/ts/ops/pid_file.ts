import { spawnSync } from 'node:child_process';
import {
  closeSync,
  existsSync,
  openSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  realpathSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { isDiskFull } from '../common/files/disk.js';
import { PhxError } from '../errors.js';

/** How long `ps` may take on a system without /proc. */
const PS_TIMEOUT_MS = 5_000;

/**
 * `<program>.pid` in the log folder. The file holds the server's process id. The server keeps the file open, which
 * distinguishes it from a process that merely reuses the id.
 */
export class PidFile {
  readonly #path: string;
  #descriptor: number | null;
  /** False if the disk was too full to write the file. */
  readonly written: boolean;

  private constructor(path: string, descriptor: number | null) {
    this.#path = path;
    this.#descriptor = descriptor;
    this.written = descriptor !== null;
  }

  /**
   * Writes the file. Throws PhxError CONFIG if the file names a running server of that program with that configuration
   * file. A stale file is replaced.
   */
  static acquire(path: string, program: string, conf: string): PidFile {
    const other = readPid(path);
    if (other !== null && isServer(other, path, program, conf)) {
      const message = `${program} is already running as process ${other} (${path}); stop it first: kill ${other}`;
      throw new PhxError('CONFIG', message);
    }
    let descriptor: number | null = null;
    try {
      descriptor = openSync(path, 'w');
      writeFileSync(descriptor, `${process.pid}\n`);
      return new PidFile(path, descriptor);
    } catch (error) {
      if (descriptor !== null) closeSync(descriptor);
      // A full disk must not prevent startup, because a running server can free space. The lock on the data folder
      // still keeps a second server out.
      if (!isDiskFull(error)) throw error;
      return new PidFile(path, null);
    }
  }

  /** Removes the file, unless another process has taken it over. */
  release(): void {
    if (readPid(this.#path) === process.pid) rmSync(this.#path, { force: true });
    if (this.#descriptor !== null) closeSync(this.#descriptor);
    this.#descriptor = null;
  }
}

function readPid(path: string): number | null {
  const pid = Number(attempt(() => readFileSync(path, 'utf8')));
  return Number.isInteger(pid) && pid > 0 ? pid : null;
}

/**
 * Whether `pid` is the server that wrote the file at `path`. Ids are reused after a reboot or a container restart: the
 * id may now belong to a thread, to a wrapper with the same command line, or to a server in another folder.
 */
function isServer(pid: number, path: string, program: string, conf: string): boolean {
  if (pid === process.pid || pid === process.ppid || isThread(pid)) return false;
  const words = commandLine(pid);
  if (!words.some((word) => basename(word) === program)) return false;
  if (!words.some((word) => word.includes(basename(conf)))) return false;
  const files = openFiles(pid);
  // The open files of another user's process are hidden, so only the command line can decide.
  if (files === null) return basename(words[0] ?? '').startsWith('node');
  // During an upgrade the running server may be of release 0.1.0, which keeps its log open but not its pid file. Either
  // open file therefore counts.
  const folder = realpathSync(dirname(path));
  return [basename(path), `${program}.INFO`].some((name) => files.includes(join(folder, name)));
}

/** Linux numbers threads and processes alike, and shows a thread with its process's command line and files. */
function isThread(pid: number): boolean {
  const status = attempt(() => readFileSync(`/proc/${pid}/status`, 'utf8')) ?? '';
  return Number(/^Tgid:\s*(\d+)/m.exec(status)?.[1] ?? pid) !== pid;
}

/** The arguments of a process; empty if it does not exist. */
function commandLine(pid: number): string[] {
  if (existsSync('/proc/self')) return attempt(() => readFileSync(`/proc/${pid}/cmdline`, 'utf8'))?.split('\0') ?? [];
  const ps = spawnSync('ps', ['-p', `${pid}`, '-o', 'args='], { encoding: 'utf8', timeout: PS_TIMEOUT_MS });
  return ps.status === 0 ? ps.stdout.trim().split(' ') : [];
}

/** The paths that a process has open; null if the system does not show them. */
function openFiles(pid: number): string[] | null {
  const descriptors = attempt(() => readdirSync(`/proc/${pid}/fd`)) ?? [];
  const files = descriptors.flatMap((name) => attempt(() => readlinkSync(`/proc/${pid}/fd/${name}`)) ?? []);
  return files.length === 0 ? null : files;
}

function attempt<T>(read: () => T): T | null {
  try {
    return read();
  } catch {
    return null;
  }
}

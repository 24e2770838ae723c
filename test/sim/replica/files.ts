/** One process's view of a simulated disk. Each file operation takes simulated time, and may fail or never return. */
import { basename } from 'node:path';
import type { FolderLock, LogFile, LogFiles } from '../../../src/ts/wal/files.js';
import type { RepairFiles } from '../../../src/ts/wal/repair/repair_files.js';
import type { Inode, SimDisk } from '../../wal/sim_disk.js';
import type { Timeline } from './timeline.js';

/** A kind of file operation. */
export type FileOperation = 'list' | 'open' | 'read' | 'create' | 'write' | 'sync' | 'rename' | 'unlink' | 'syncFolder';
/** The I/O errors that the simulator injects. */
export type FailureCode = 'EIO' | 'ENOSPC';

/** Decides the timing and the failures of file operations. */
export interface FilesHost {
  readonly timeline: Timeline;
  /** Returns the duration of an operation. */
  duration_ms(operation: FileOperation): number;
  /** Returns the error to inject, or null. `grows` is true if the operation needs more disk space. */
  failureOf(operation: FileOperation, grows: boolean): FailureCode | null;
  /** Called after an operation took effect but before it is durable, and just before a sync. May crash the process. */
  onOperation(operation: FileOperation, from: string, to: string): void;
  /** Called when the process receives an error. */
  failed(code: FailureCode): void;
  /** Runs a callback in the process, as soon as the process is not paused. */
  deliver(run: () => void): void;
}

/** A write that fails with EIO still writes up to this many bytes. */
const BYTES_BEFORE_ERROR = 700;

/** Implements the log's file interfaces on a simulated disk. */
export class TimedFiles implements LogFiles, RepairFiles {
  readonly #disk: SimDisk;
  readonly #host: FilesHost;
  #killed = false;

  constructor(disk: SimDisk, host: FilesHost) {
    this.#disk = disk;
    this.#host = host;
  }

  /** Simulates the death of the process: from here on, no operation returns or takes effect. */
  kill(): void {
    this.#killed = true;
  }

  async makeFolder(): Promise<void> {}

  async lockFolder(): Promise<FolderLock> {
    return { release: async () => undefined };
  }

  list(): Promise<string[]> {
    return this.#operation('list', () => this.#disk.list());
  }

  open(path: string): Promise<LogFile> {
    return this.#operation('open', () => this.#fileOf(this.#inodeOf(path, 'open')));
  }

  create(path: string): Promise<LogFile> {
    const name = basename(path);
    return this.#operation('create', () => this.#fileOf(this.#disk.create(name)));
  }

  rename(from: string, to: string): Promise<void> {
    return this.#operation(
      'rename',
      () => this.#disk.rename(basename(from), basename(to)),
      basename(from),
      basename(to),
    );
  }

  unlink(path: string): Promise<void> {
    return this.#operation('unlink', () => this.#disk.unlink(basename(path)));
  }

  syncFolder(): Promise<void> {
    if (this.#killed) return never();
    const succeed = this.#disk.beginSyncFolder();
    return this.#operation('syncFolder', succeed);
  }

  async size(path: string): Promise<number> {
    return this.#inodeOf(path, 'open').size;
  }

  read(path: string, target: Uint8Array, position: number): Promise<number> {
    return this.#operation('read', () => this.#inodeOf(path, 'read').read(target, position));
  }

  /**
   * Writes and syncs, for log repair. No failure is injected into this sync: Linux would also report it on the log
   * engine's own descriptor of the file, and the simulated disk cannot model that.
   */
  async overwrite(path: string, bytes: Uint8Array, position: number): Promise<void> {
    if (this.#killed) return never();
    const inode = this.#inodeOf(path, 'write');
    await this.#write(inode, Buffer.from(bytes), position);
    this.#host.onOperation('sync', '', '');
    if (this.#killed) return never();
    await this.#complete('sync', null, this.#disk.beginSync(inode).succeed);
  }

  #inodeOf(path: string, operation: FileOperation): Inode {
    const inode = this.#disk.find(basename(path));
    if (inode === null) throw failed('ENOENT', operation);
    return inode;
  }

  #fileOf(inode: Inode): LogFile {
    return {
      size: async () => inode.size,
      read: (target, position) => this.#operation('read', () => inode.read(target, position)),
      write: (buffers, position) => this.#write(inode, Buffer.concat(buffers), position),
      sync: () => this.#sync(inode),
      close: async () => undefined,
    };
  }

  #write(inode: Inode, bytes: Buffer, position: number): Promise<void> {
    if (this.#killed) return never();
    const code = this.#host.failureOf('write', position + bytes.length > inode.size);
    const written = code === null ? bytes : bytes.subarray(0, code === 'EIO' ? BYTES_BEFORE_ERROR : 0);
    // If the machine loses power before the next sync, any subset of these sectors may survive.
    if (written.length > 0) this.#disk.write(inode, written, position);
    return this.#complete('write', code, () => undefined);
  }

  #sync(inode: Inode): Promise<void> {
    if (this.#killed) return never();
    this.#host.onOperation('sync', '', '');
    if (this.#killed) return never();
    const { succeed, fail } = this.#disk.beginSync(inode);
    const code = this.#host.failureOf('sync', false);
    if (code !== null) fail();
    return this.#complete('sync', code, succeed);
  }

  #operation<T>(operation: FileOperation, act: () => T, from = '', to = ''): Promise<T> {
    if (this.#killed) return never();
    return this.#complete(operation, this.#host.failureOf(operation, operation === 'create'), act, from, to);
  }

  /** Runs `act` after the operation's duration, then passes the result to the process. */
  #complete<T>(operation: FileOperation, code: FailureCode | null, act: () => T, from = '', to = ''): Promise<T> {
    const host = this.#host;
    return new Promise<T>((resolve, reject) => {
      host.timeline.after(host.duration_ms(operation), () => {
        if (this.#killed) return;
        if (code === null) {
          // An invalid operation throws here. The process gets the error when it next runs.
          const result = attempt(act);
          if (operation !== 'sync') host.onOperation(operation, from, to);
          host.deliver(() => ('error' in result ? reject(result.error) : resolve(result.value)));
          return;
        }
        host.deliver(() => {
          host.failed(code);
          reject(failed(code, operation));
        });
      });
    });
  }
}

function attempt<T>(act: () => T): { readonly value: T } | { readonly error: unknown } {
  try {
    return { value: act() };
  } catch (error) {
    return { error };
  }
}

/** Returns a new promise that never settles. A shared one would keep all its waiters in memory. */
function never(): Promise<never> {
  return new Promise(() => undefined);
}

function failed(code: string, operation: FileOperation): Error {
  return Object.assign(new Error(`${code}: ${operation}`), { code });
}

import type { FolderLock, LogFile, LogFiles } from '../../src/ts/wal/files.js';
import { NodeFiles } from '../../src/ts/wal/node_files.js';

/** A modifying file operation. */
export type Call = 'create' | 'write' | 'sync' | 'rename' | 'unlink' | 'syncFolder';

/** Real files that record their operations and can be made to fail. */
export class FailingFiles implements LogFiles {
  /** The operations so far, in order. */
  readonly calls: Call[] = [];
  open_files = 0;
  /** Opening more files than this fails with EMFILE. */
  open_max = Number.POSITIVE_INFINITY;
  /** Number of reads; `read_bytes` is their total requested size. */
  reads = 0;
  read_bytes = 0;
  /** Called before a file is created. */
  onCreate: () => void = () => undefined;
  private readonly real = new NodeFiles();
  private failing: { call: Call; after: number } | null = null;
  private full = false;

  /** Lets `after` calls of this kind succeed, then fails one with EIO. */
  failOn(call: Call, after = 0): void {
    this.failing = { call, after };
  }

  /** Simulates a full disk: creating a file fails, but existing files can be overwritten. */
  setFull(full: boolean): void {
    this.full = full;
  }

  record(call: Call): void {
    this.calls.push(call);
    if (this.failing?.call !== call) return;
    if (this.failing.after > 0) {
      this.failing.after--;
      return;
    }
    this.failing = null;
    throw new Error(`EIO: ${call}`);
  }

  makeFolder(folder: string): Promise<void> {
    return this.real.makeFolder(folder);
  }

  lockFolder(folder: string): Promise<FolderLock> {
    return this.real.lockFolder(folder);
  }

  list(folder: string): Promise<string[]> {
    return this.real.list(folder);
  }

  async open(path: string): Promise<LogFile> {
    this.checkDescriptors();
    return this.instrument(await this.real.open(path));
  }

  async create(path: string, bytes: number): Promise<LogFile> {
    this.record('create');
    this.onCreate();
    if (this.full) throw Object.assign(new Error('ENOSPC: no space left on device'), { code: 'ENOSPC' });
    this.checkDescriptors();
    return this.instrument(await this.real.create(path, bytes));
  }

  async rename(from: string, to: string): Promise<void> {
    this.record('rename');
    await this.real.rename(from, to);
  }

  async unlink(path: string): Promise<void> {
    this.record('unlink');
    await this.real.unlink(path);
  }

  async syncFolder(folder: string): Promise<void> {
    this.record('syncFolder');
    await this.real.syncFolder(folder);
  }

  private checkDescriptors(): void {
    if (this.open_files < this.open_max) return;
    throw Object.assign(new Error('EMFILE: too many open files'), { code: 'EMFILE' });
  }

  private instrument(file: LogFile): LogFile {
    this.open_files++;
    return {
      size: () => file.size(),
      read: (target, position) => {
        this.reads++;
        this.read_bytes += target.length;
        return file.read(target, position);
      },
      write: async (buffers, position) => {
        this.record('write');
        await file.write(buffers, position);
      },
      sync: async () => {
        this.record('sync');
        await file.sync();
      },
      close: async () => {
        this.open_files--;
        await file.close();
      },
    };
  }
}

import { type FileHandle, open, rm } from 'node:fs/promises';
import { type GroupId, keyOfGroup } from '../backup/mark.js';
import type { Page } from '../backup/series/log_object.js';
import { fileProblem } from '../common/files/disk.js';
import { PhxError } from '../errors.js';
import { decodeValues } from '../protocol/backup.js';

/** The pages of one Paxos group are collected up to this size, and then written together. */
const CHUNK_BYTES = 512 * 1024;
const MEMORY_BYTES_MAX = 32 * 1024 * 1024;

/** Sorts the values of a series by Paxos group. */
export type Spool = Pick<ValueSpool, 'add' | 'values' | 'close'>;

interface SpooledGroup {
  readonly chunks: { readonly offset: number; readonly bytes: number }[];
  pages: Uint8Array[];
  page_bytes: number;
}

/**
 * Sorts the values of a series by Paxos group, in a temporary file. A series has them in the order of time, whereas a
 * restore needs the memory of just one group because it replays one after the other.
 */
export class ValueSpool {
  readonly #path: string;
  readonly #file: FileHandle;
  readonly #groups = new Map<string, SpooledGroup>();
  #bytes = 0;
  #added_bytes = 0;
  #read_bytes = 0;

  private constructor(path: string, file: FileHandle) {
    this.#path = path;
    this.#file = file;
  }

  /** The file loses its name at once, so it vanishes with the process. */
  static async create(path: string): Promise<ValueSpool> {
    const file = await open(path, 'wx+', 0o600);
    await rm(path);
    return new ValueSpool(path, file);
  }

  /** Adds the next values of a Paxos group. Rejects with PhxError LOG_IO. */
  async add(page: Page): Promise<void> {
    const group = this.#groupOf(page);
    // A view would keep the whole object in memory.
    group.pages.push(Buffer.from(page.values));
    group.page_bytes += page.values.length;
    this.#added_bytes += page.values.length;
    if (group.page_bytes < CHUNK_BYTES) return;
    await this.#file.writeFile(Buffer.concat(group.pages)).catch((cause: unknown) => {
      throw new PhxError('LOG_IO', `${this.#path} cannot be written: ${fileProblem(cause)}`, { cause });
    });
    group.chunks.push({ offset: this.#bytes, bytes: group.page_bytes });
    this.#bytes += group.page_bytes;
    group.pages = [];
    group.page_bytes = 0;
  }

  /** Yields all values of a Paxos group, in order. `onProgress` gets the part of all values that has been taken. */
  async *values(id: GroupId, onProgress?: (fraction: number) => void): AsyncGenerator<Uint8Array> {
    const { chunks, pages } = this.#groupOf(id);
    const noteRead = (bytes: number): void => {
      this.#read_bytes += bytes;
      onProgress?.(this.#read_bytes / this.#added_bytes);
    };
    for (const { offset, bytes } of chunks) {
      const { buffer, bytesRead } = await this.#file.read(Buffer.allocUnsafe(bytes), 0, bytes, offset);
      if (bytesRead !== bytes) throw new PhxError('LOG_IO', `${this.#path} is shorter than what was written to it`);
      yield* decodeValues(buffer);
      noteRead(bytes);
    }
    for (const page of pages) {
      yield* decodeValues(page);
      noteRead(page.length);
    }
  }

  close(): Promise<void> {
    return this.#file.close();
  }

  #groupOf(id: GroupId): SpooledGroup {
    const group = this.#groups.get(keyOfGroup(id)) ?? { chunks: [], pages: [], page_bytes: 0 };
    this.#groups.set(keyOfGroup(id), group);
    return group;
  }
}

/** A spool for a few values, which needs no folder. */
export class MemorySpool implements Spool {
  readonly #pages: Page[] = [];
  #bytes = 0;

  /** Rejects with PhxError CONFIG once the values are too large. */
  async add(page: Page): Promise<void> {
    this.#bytes += page.values.length;
    if (this.#bytes > MEMORY_BYTES_MAX) throw new PhxError('CONFIG', 'the values are too large to keep in memory');
    this.#pages.push({ ...page, values: Buffer.from(page.values) });
  }

  async *values(id: GroupId): AsyncGenerator<Uint8Array> {
    for (const page of this.#pages) if (keyOfGroup(page) === keyOfGroup(id)) yield* decodeValues(page.values);
  }

  async close(): Promise<void> {}
}

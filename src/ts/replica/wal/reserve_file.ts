import { randomBytes } from 'node:crypto';
import { statSync } from 'node:fs';
import { appendFile, rm, truncate } from 'node:fs/promises';

/** The name of the reserve file within a replica's data folder. */
export const RESERVE_FILE = 'reserve';
const STEP_BYTES = 1024 * 1024;

let filler: Uint8Array | undefined;

/**
 * A file whose only purpose is to occupy disk space, so that no other writer can take that space. Its content means
 * nothing and is never synced.
 */
export class ReserveFile {
  /** The size of the file. A step that is being written already counts. */
  bytes: number;
  readonly #path: string;

  /** Adopts the file that an earlier process left, if there is one. */
  constructor(path: string) {
    this.#path = path;
    this.bytes = this.#size();
  }

  /** Extends the file by one step towards `bytes`. Rejects with a file system error. */
  async grow(bytes: number): Promise<void> {
    // A file system that compresses would store zeros in no space.
    filler ??= randomBytes(STEP_BYTES);
    const step = filler.subarray(0, bytes - this.bytes);
    this.bytes += step.length;
    await this.#change(appendFile(this.#path, step, { mode: 0o600 }));
  }

  /** Cuts the file to `bytes`, or deletes it for 0. Rejects with a file system error. */
  shrink(bytes: number): Promise<void> {
    return this.#change(bytes === 0 ? rm(this.#path, { force: true }) : truncate(this.#path, bytes));
  }

  async #change(operation: Promise<void>): Promise<void> {
    try {
      await operation;
    } finally {
      this.bytes = this.#size();
    }
  }

  #size(): number {
    return statSync(this.#path, { throwIfNoEntry: false })?.size ?? 0;
  }
}

import { fdatasync, writev } from 'node:fs';
import { join } from 'node:path';
import { assert } from '../../src/ts/errors.js';
import { openFilled } from '../storage/disk_limit.js';

/** What is written over again and again. */
const FILLED_BYTES = 16 * 1024 * 1024;
/** What a file that grows takes of the disk at most: then it begins anew. */
const GROWN_BYTES_MAX = 4 * 1024 * 1024 * 1024;
const BLOCK_BYTES = 4096;

/** Writes whatever has come with one write and one sync; then whatever came meanwhile. */
export class GroupCommit {
  readonly #descriptor: number;
  readonly #file_bytes: number;
  readonly #onDurable: (bytes: number) => void;
  #waiting: Uint8Array[] = [];
  #busy = false;
  #position = 0;

  /**
   * `grows`: what was written stays, else the same blocks are used again.
   * `onDurable` hears of the bytes of each write, once they are on the disk.
   */
  constructor(folder: string, grows: boolean, onDurable: (bytes: number) => void) {
    this.#descriptor = openFilled(join(folder, `bare.${process.pid}`), grows ? 0 : FILLED_BYTES);
    this.#file_bytes = grows ? GROWN_BYTES_MAX : FILLED_BYTES;
    this.#onDurable = onDurable;
  }

  add(bytes: Uint8Array): void {
    this.#waiting.push(bytes);
    if (!this.#busy) this.#write();
  }

  #write(): void {
    const batch = this.#waiting;
    const bytes = batch.reduce((sum, part) => sum + part.length, 0);
    this.#waiting = [];
    this.#busy = true;
    if (this.#position + bytes > this.#file_bytes) this.#position = 0;
    writev(this.#descriptor, batch, this.#position, (failed, written) => {
      assert(failed === null && written === bytes, 'the disk takes what is written');
      fdatasync(this.#descriptor, (not_synced) => {
        assert(not_synced === null, 'the disk syncs');
        this.#onDurable(bytes);
        if (this.#waiting.length > 0) this.#write();
        else this.#busy = false;
      });
    });
    this.#position += Math.ceil(bytes / BLOCK_BYTES) * BLOCK_BYTES;
  }
}

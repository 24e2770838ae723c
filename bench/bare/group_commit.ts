import { fdatasync, writev } from 'node:fs';
import { join } from 'node:path';
import { assert } from '../../src/ts/errors.js';
import { openFilled } from '../storage/disk_limit.js';

/** The size of the preallocated file, which is overwritten in a cycle. */
const FILLED_BYTES = 16 * 1024 * 1024;
/** A growing file wraps around at this size. */
const GROWN_BYTES_MAX = 4 * 1024 * 1024 * 1024;
const BLOCK_BYTES = 4096;

/** Writes all pending data with one write and one sync, and then repeats with the data that arrived meanwhile. */
export class GroupCommit {
  readonly #descriptor: number;
  readonly #file_bytes: number;
  readonly #onDurable: (bytes: number) => void;
  #waiting: Uint8Array[] = [];
  #busy = false;
  #position = 0;

  /**
   * If `grows`, it appends to a new file; otherwise it overwrites preallocated blocks. `onDurable` receives the byte
   * count of each write after its sync.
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
      assert(failed === null && written === bytes, 'the write succeeds in full');
      fdatasync(this.#descriptor, (not_synced) => {
        assert(not_synced === null, 'the sync succeeds');
        this.#onDurable(bytes);
        if (this.#waiting.length > 0) this.#write();
        else this.#busy = false;
      });
    });
    this.#position += Math.ceil(bytes / BLOCK_BYTES) * BLOCK_BYTES;
  }
}

import { assert } from '../../errors.js';

/** Tracks the memory that a server uses for requests and replies against a limit. */
export class ByteBudget {
  readonly #bytes_max: number;
  #used_bytes = 0;

  constructor(bytes_max: number) {
    this.#bytes_max = bytes_max;
  }

  get used_bytes(): number {
    return this.#used_bytes;
  }

  /** Counts `bytes` if they fit within the limit. Returns false otherwise. */
  reserve(bytes: number): boolean {
    if (this.#used_bytes + bytes > this.#bytes_max) return false;
    this.#used_bytes += bytes;
    return true;
  }

  /** Counts bytes that are already allocated, even beyond the limit. */
  charge(bytes: number): void {
    this.#used_bytes += bytes;
  }

  release(bytes: number): void {
    assert(bytes <= this.#used_bytes, 'the released bytes do not exceed the used bytes');
    this.#used_bytes -= bytes;
  }
}

import { assert } from '../../errors.js';

/** Tracks the memory that a server holds for requests and replies against a limit. */
export class ByteBudget {
  readonly #bytes_max: number;
  #held_bytes = 0;

  constructor(bytes_max: number) {
    this.#bytes_max = bytes_max;
  }

  get held_bytes(): number {
    return this.#held_bytes;
  }

  /** Counts `bytes` if they fit within the limit. Returns false otherwise. */
  reserve(bytes: number): boolean {
    if (this.#held_bytes + bytes > this.#bytes_max) return false;
    this.#held_bytes += bytes;
    return true;
  }

  /** Counts bytes that are already allocated, even beyond the limit. */
  hold(bytes: number): void {
    this.#held_bytes += bytes;
  }

  release(bytes: number): void {
    assert(bytes <= this.#held_bytes, 'the released bytes do not exceed the held bytes');
    this.#held_bytes -= bytes;
  }
}

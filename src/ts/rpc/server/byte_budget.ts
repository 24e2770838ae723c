import { assert } from '../../errors.js';

/** How many bytes are held for requests and replies, and how many may be. */
export class ByteBudget {
  readonly #bytes_max: number;
  #held_bytes = 0;

  constructor(bytes_max: number) {
    this.#bytes_max = bytes_max;
  }

  get held_bytes(): number {
    return this.#held_bytes;
  }

  /** Takes room for bytes that may be refused; false if there is none. */
  reserve(bytes: number): boolean {
    if (this.#held_bytes + bytes > this.#bytes_max) return false;
    this.#held_bytes += bytes;
    return true;
  }

  /** Takes room for bytes that are there already. */
  hold(bytes: number): void {
    this.#held_bytes += bytes;
  }

  release(bytes: number): void {
    assert(bytes <= this.#held_bytes, 'no more is released than was held');
    this.#held_bytes -= bytes;
  }
}

import { assert } from '../../errors.js';
import type { SpareBuffers } from '../spare_buffers.js';

/** Room for a body whose length is unknown, in bytes. It doubles as needed. */
const ROOM_FIRST = 4 * 1024;
/** A body of announced length gets room for so many times what has come, up to `AHEAD_BYTES_MAX`: mostly for all of it at once. */
const AHEAD_FACTOR = 16;
const AHEAD_BYTES_MAX = 4 * 1024 * 1024;
/** What may lie around a body that is kept where it came, beyond its own length: a head. */
const AROUND_BYTES_MAX = 1024;
const NOTHING = new Uint8Array(0);

/** Puts the pieces of a body together. What it takes depends on what has arrived, whatever was announced. */
export class ByteCollector {
  #bytes: Uint8Array = NOTHING;
  #length = 0;
  readonly #spares: SpareBuffers | null;

  /** `spares`: where its memory comes from, and may go back to. */
  constructor(spares: SpareBuffers | null = null) {
    this.#spares = spares;
  }

  get length(): number {
    return this.#length;
  }

  /** Takes a piece that never changes: if it is all of the body it stays where it is, unless it would keep much else that is there. */
  keep(piece: Uint8Array, announced: number | null): void {
    const { length, buffer } = piece;
    if (this.#length === 0 && length === announced && buffer.byteLength <= 2 * length + AROUND_BYTES_MAX) {
      this.#bytes = piece;
      this.#length = length;
    } else {
      this.add(piece, announced);
    }
  }

  /** Copies a piece. `announced` is the length that the whole body is said to have, null if unknown. */
  add(piece: Uint8Array, announced: number | null): void {
    const length = this.#length + piece.length;
    assert(announced === null || length <= announced, 'no more arrives than was announced');
    if (length > this.#bytes.length) {
      const doubled = Math.max(length, 2 * this.#bytes.length, ROOM_FIRST);
      const ahead = Math.min(AHEAD_FACTOR * length, AHEAD_BYTES_MAX);
      const room = announced === null ? doubled : Math.min(announced, Math.max(doubled, ahead));
      const grown = this.#spares?.take(room) ?? Buffer.allocUnsafe(room);
      grown.set(this.#bytes.subarray(0, this.#length));
      this.#spares?.giveBack(this.#bytes);
      this.#bytes = grown;
    }
    this.#bytes.set(piece, this.#length);
    this.#length = length;
  }

  /** All that was added; valid until the next `add`. */
  take(): Uint8Array {
    return new Uint8Array(this.#bytes.buffer, this.#bytes.byteOffset, this.#length);
  }
}

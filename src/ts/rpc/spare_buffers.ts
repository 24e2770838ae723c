/** Smaller buffers cost less than to look for a spare one. */
const SPARE_BYTES_MIN = 64 * 1024;
/** What is longer is not kept: it is rare. */
const SPARE_BYTES_MAX = 4 * 1024 * 1024;
const SPARES_MAX = 4;
/** A spare buffer is at most so many times as long as what it is taken for. */
const SPARE_FACTOR_MAX = 2;
/** New ones are made longer, up to a multiple of this: the next body is to fit, too. */
const STEP_BYTES = 64 * 1024;

/**
 * Memory of large bodies that were dealt with, for the next ones. V8 looks through its whole heap once 64 MiB of new buffers have
 * come, which with large bodies happens every second (docs/optimisations.md, "Enqueue").
 */
export class SpareBuffers {
  /** What `take` made, and nobody has given back. Others share the memory of small buffers. */
  readonly #lent = new WeakSet<ArrayBufferLike>();
  /** The oldest first. */
  readonly #spares: Uint8Array[] = [];

  /** A buffer of this length, which may hold anything. */
  take(length: number): Uint8Array {
    // Small ones share memory: a buffer of its own for each costs more than what it takes in.
    if (length < SPARE_BYTES_MIN) return Buffer.allocUnsafe(length);
    if (length > SPARE_BYTES_MAX) return Buffer.allocUnsafeSlow(length);
    const fits = (spare: Uint8Array): boolean => spare.length >= length && spare.length <= SPARE_FACTOR_MAX * length;
    const found = this.#spares.findIndex(fits);
    const [spare] = found === -1 ? [] : this.#spares.splice(found, 1);
    const room = spare ?? Buffer.allocUnsafeSlow(Math.ceil(length / STEP_BYTES) * STEP_BYTES);
    this.#lent.add(room.buffer);
    return room.subarray(0, length);
  }

  /** The memory of a buffer from `take`, or of its beginning, is not used any more. Does nothing with other memory. */
  giveBack({ buffer }: Uint8Array): void {
    if (!this.#lent.delete(buffer)) return;
    this.#spares.push(new Uint8Array(buffer));
    if (this.#spares.length > SPARES_MAX) this.#spares.shift();
  }
}

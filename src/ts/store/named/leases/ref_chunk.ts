import { type MessageRef, MessageSum, REF_BYTES, RefField, readRef, writeRef } from './message_ref.js';

const CAPACITY_MIN = 4;
/** Maximum number of references in a chunk. Removing one from the middle moves the later ones of its chunk. */
export const CHUNK_REFS_MAX = 1_024;

/** A run of consecutive references of a `MessageTable`, encoded in one buffer. Indexes count from its first one. */
export class RefChunk {
  readonly sum = new MessageSum();
  /** All ids of the chunk lie within these bounds. */
  id_min = Number.POSITIVE_INFINITY;
  id_max = 0;
  #view = new DataView(new ArrayBuffer(CAPACITY_MIN * REF_BYTES));
  /** The byte offset of the first reference. */
  #start = 0;
  /** Whether a snapshot refers to the buffer, which must then be copied before its references change. */
  #is_shared = false;
  /** The cached result of `first_instance`. */
  #first_instance: number | null = null;

  /** Builds a chunk from a copy of encoded references. It creates no object for them, which shortens a restart. */
  static decode(refs: Uint8Array): RefChunk {
    const chunk = new RefChunk();
    chunk.#view = new DataView(new Uint8Array(refs).buffer);
    for (let at = 0; at < refs.length; at += REF_BYTES) {
      chunk.sum.addEncoded(chunk.#view, at);
      chunk.#noteId(chunk.#view.getFloat64(at + RefField.id, true));
    }
    return chunk;
  }

  get count(): number {
    return this.sum.count;
  }

  /** The lowest instance that the chunk refers to. */
  get first_instance(): number {
    if (this.#first_instance === null) {
      let lowest = Number.POSITIVE_INFINITY;
      for (let index = 0; index < this.count; index += 1)
        lowest = Math.min(lowest, this.field(index, RefField.instance));
      this.#first_instance = lowest;
    }
    return this.#first_instance;
  }

  at(index: number): MessageRef {
    return readRef(this.#view, this.#offsetOf(index));
  }

  /** Reads one of the f64 fields of a reference. */
  field(index: number, field: number): number {
    return this.#view.getFloat64(this.#offsetOf(index) + field, true);
  }

  append(ref: MessageRef): void {
    if (this.#offsetOf(this.count) === this.#view.byteLength) this.#reallocate(2 * this.count);
    writeRef(this.#view, this.#offsetOf(this.count), ref);
    this.sum.add(ref);
    this.#noteId(ref.id);
    this.#first_instance = null;
  }

  remove(index: number): void {
    const ref = this.at(index);
    if (index === 0) this.#start += REF_BYTES;
    else {
      if (this.#is_shared) this.#reallocate(this.count);
      const [at, end] = [this.#offsetOf(index), this.#offsetOf(this.count)];
      new Uint8Array(this.#view.buffer).copyWithin(at, at + REF_BYTES, end);
    }
    this.sum.add(ref, -1);
    this.#first_instance = null;
    const is_sparse = this.count >= CAPACITY_MIN && 4 * this.count * REF_BYTES < this.#view.byteLength;
    if (is_sparse) this.#reallocate(2 * this.count);
  }

  /** Points a reference to a copy of its record. */
  relocate(index: number, instance: number, offset: number): void {
    if (this.#is_shared) this.#reallocate(this.count);
    this.#view.setFloat64(this.#offsetOf(index) + RefField.instance, instance, true);
    this.#view.setUint32(this.#offsetOf(index) + RefField.offset, offset, true);
    this.#first_instance = null;
  }

  /** Returns the encoded references without copying them. Later changes to the chunk do not affect the result. */
  share(): Uint8Array {
    this.#is_shared = true;
    return this.#bytes();
  }

  #noteId(id: number): void {
    this.id_min = Math.min(this.id_min, id);
    this.id_max = Math.max(this.id_max, id);
  }

  #bytes(): Uint8Array {
    return new Uint8Array(this.#view.buffer, this.#start, this.count * REF_BYTES);
  }

  #offsetOf(index: number): number {
    return this.#start + index * REF_BYTES;
  }

  #reallocate(capacity: number): void {
    const buffer = new ArrayBuffer(Math.min(Math.max(capacity, CAPACITY_MIN), CHUNK_REFS_MAX) * REF_BYTES);
    new Uint8Array(buffer).set(this.#bytes());
    this.#view = new DataView(buffer);
    this.#start = 0;
    this.#is_shared = false;
  }
}

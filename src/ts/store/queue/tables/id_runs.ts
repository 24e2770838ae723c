import type { RefChunk } from './ref_chunk.js';

/**
 * Divides a table's chunks into runs whose ids ascend, so that a search for an id reads one chunk of each run. A table
 * usually has one run, and a redrive of many messages adds a second.
 */
export class IdRuns {
  readonly #chunks: readonly RefChunk[];
  /** The index behind each run. */
  readonly #ends: number[] = [];

  /** The result holds until the list changes, or a chunk before the last gets an id outside its bounds. */
  constructor(chunks: readonly RefChunk[]) {
    this.#chunks = chunks;
    for (const [index, chunk] of chunks.entries()) {
      const next = chunks[index + 1];
      // The last chunk may still get any id, so it is a run of its own.
      if (next === undefined || next === chunks.at(-1) || next.id_min <= chunk.id_max) this.#ends.push(index + 1);
    }
  }

  /** The chunks whose bounds include an id, in the order of the table. */
  chunksWith(id: number): RefChunk[] {
    const found: RefChunk[] = [];
    let low = 0;
    for (const end of this.#ends) {
      for (let high = end - 1; low < high; ) {
        const middle = (low + high) >>> 1;
        if ((this.#chunks[middle]?.id_max ?? 0) < id) low = middle + 1;
        else high = middle;
      }
      const chunk = this.#chunks[low];
      if (chunk !== undefined && chunk.id_min <= id && id <= chunk.id_max) found.push(chunk);
      low = end;
    }
    return found;
  }
}

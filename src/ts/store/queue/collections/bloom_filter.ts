import { mix } from '../digests.js';

/** With 16 bits for each member and three hashes, about 1 in 200 other numbers passes the filter. */
const BITS_PER_MEMBER = 16;
const HASHES = 3;

/** A Bloom filter of safe integers. It never misses a member. */
export class BloomFilter {
  readonly #bits: Uint8Array;

  constructor(count: number) {
    this.#bits = new Uint8Array((Math.max(count, 1) * BITS_PER_MEMBER) / 8);
  }

  get bytes(): number {
    return this.#bits.length;
  }

  add(value: number): void {
    for (let round = 1; round <= HASHES; round += 1) {
      const bit = this.#bitOf(value, round);
      this.#bits[bit >>> 3] = (this.#bits[bit >>> 3] ?? 0) | (1 << (bit & 7));
    }
  }

  mayHave(value: number): boolean {
    for (let round = 1; round <= HASHES; round += 1) {
      const bit = this.#bitOf(value, round);
      if (((this.#bits[bit >>> 3] ?? 0) & (1 << (bit & 7))) === 0) return false;
    }
    return true;
  }

  /** Uses the low 32 bits of the value. Values that share them pass the filter together, which is allowed. */
  #bitOf(value: number, round: number): number {
    return (mix(mix(value) + round) >>> 0) % (this.#bits.length * 8);
  }
}

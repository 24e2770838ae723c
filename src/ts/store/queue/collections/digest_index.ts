import { NumberMap } from './number_map.js';

/** The index stores these bits of an entry's number. Far fewer entries than 2^30 exist at one time. */
const NUMBER_BITS = 2 ** 30 - 1;

/**
 * Finds the entries of a queue by an i32 prefix of their digests, in 11 to 22 bytes for each entry. Entries have consecutive
 * numbers, and are removed oldest first. The caller keeps the whole digests, and tells colliding ones apart.
 */
export class DigestIndex {
  /** The newest entry of each prefix. */
  readonly #newest = new NumberMap(Int32Array);
  /** For the few entries whose prefix was in use: the distance to the previous entry with that prefix. */
  readonly #distances = new NumberMap(Int32Array);
  #first: number;
  #end: number;

  /** `first` is the number of the first entry that will be added. */
  constructor(first: number) {
    this.#first = first;
    this.#end = first;
  }

  /** The number of the newest entry that has this prefix and `matches`. */
  findNewest(prefix: number, matches: (number: number) => boolean): number | undefined {
    let number = this.#newestOf(prefix);
    while (number !== undefined && number >= this.#first) {
      if (matches(number)) return number;
      const distance = this.#distances.get(shortNumber(number));
      number = distance === 0 ? undefined : number - distance;
    }
    return undefined;
  }

  /** Adds the entry with the next number. */
  add(prefix: number): void {
    const previous = this.#newestOf(prefix);
    if (previous !== undefined) this.#distances.set(shortNumber(this.#end), this.#end - previous);
    this.#newest.set(keyOf(prefix), shortNumber(this.#end));
    this.#end += 1;
  }

  /** Removes the oldest entry, which has this prefix. */
  removeOldest(prefix: number): void {
    if (this.#newestOf(prefix) === this.#first) this.#newest.set(keyOf(prefix), 0);
    this.#distances.set(shortNumber(this.#first), 0);
    this.#first += 1;
  }

  #newestOf(prefix: number): number | undefined {
    const short = this.#newest.get(keyOf(prefix));
    return short === 0 ? undefined : this.#first + ((short - shortNumber(this.#first)) & NUMBER_BITS);
  }
}

/** A `NumberMap` has no key 0, so that prefix collides with 1. */
function keyOf(prefix: number): number {
  return prefix || 1;
}

/** The number of an entry as a positive i32. */
function shortNumber(number: number): number {
  return (number & NUMBER_BITS) + 1;
}

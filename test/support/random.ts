import { createHash } from 'node:crypto';

/** A seeded pseudo-random generator (mulberry32). It is a simulation's only source of randomness. */
export class Random {
  #state: number;

  constructor(seed: number) {
    this.#state = seed >>> 0;
  }

  /** Returns a number in [0, 1). */
  next(): number {
    this.#state = (this.#state + 0x6d2b79f5) >>> 0;
    let mixed = this.#state;
    mixed = Math.imul(mixed ^ (mixed >>> 15), mixed | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32;
  }

  /** Returns a number in [low, high). */
  between(low: number, high: number): number {
    return low + this.next() * (high - low);
  }

  /** Returns an integer in [low, high]. */
  integer(low: number, high: number): number {
    return Math.floor(this.between(low, high + 1));
  }

  chance(probability: number): boolean {
    return this.next() < probability;
  }

  /** Returns an exponentially distributed waiting time with the given mean. */
  wait(mean: number): number {
    return -Math.log(1 - this.next()) * mean;
  }

  pick<T>(items: readonly T[]): T {
    const item = items[this.integer(0, items.length - 1)];
    if (item === undefined) throw new RangeError('cannot pick from an empty list');
    return item;
  }
}

/** Returns the generator with a name. Draws from one generator do not shift those from another. */
export type Generators = (name: string) => Random;

/** Creates the generators of a run. Each depends only on the seed and its name. */
export function generatorsOf(seed: number): Generators {
  const generators = new Map<string, Random>();
  return (name) => {
    let random = generators.get(name);
    if (random === undefined) {
      random = new Random(createHash('sha256').update(`${seed} ${name}`).digest().readUInt32LE());
      generators.set(name, random);
    }
    return random;
  };
}

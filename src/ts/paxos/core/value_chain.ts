/**
 * The checksum chain of a Paxos group: link i is the checksum of value i, seeded with link i - 1. Two replicas with the
 * same link at an instance have applied the same values up to that instance.
 */
import { assert } from '../../errors.js';

/** Computes an unsigned 32-bit checksum of `bytes`, starting from `seed`. */
export type Checksum = (bytes: Uint8Array, seed: number) => number;

/** Number of recent links kept. A peer that lags by more cannot be compared. */
const LINKS_KEPT = 1_024;

/** One link: `chain` is the checksum of all values up to `instance`. */
export interface Link {
  readonly instance: number;
  readonly chain: number;
}

/** The most recent links of the checksum chain over the values that a replica has applied. */
export class ValueChain {
  readonly #checksum: Checksum;
  readonly #links = new Map<number, number>();
  #through: number;

  constructor(checksum: Checksum, end: Link) {
    this.#checksum = checksum;
    this.#through = end.instance;
    this.#links.set(end.instance, end.chain);
  }

  /** The newest link. */
  get end(): Link {
    return { instance: this.#through, chain: this.#newest };
  }

  /** The link at `instance`, or null if it has been dropped or the instance is not applied yet. */
  at(instance: number): number | null {
    return this.#links.get(instance) ?? null;
  }

  add(instance: number, value: Uint8Array): void {
    assert(instance === this.#through + 1, 'a checksum chain must have no gaps');
    const link = this.#checksum(value, this.#newest);
    this.#through = instance;
    this.#links.set(instance, link);
    this.#links.delete(instance - LINKS_KEPT);
  }

  /** Drops all links and continues from `end`, the link in a snapshot. */
  reset(end: Link): void {
    assert(end.instance > this.#through, 'a checksum chain must not move backwards');
    this.#links.clear();
    this.#through = end.instance;
    this.#links.set(end.instance, end.chain);
  }

  get #newest(): number {
    const link = this.#links.get(this.#through);
    assert(link !== undefined, 'the newest link must be kept');
    return link;
  }
}

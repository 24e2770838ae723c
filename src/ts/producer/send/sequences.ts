/**
 * Numbers the items of one producer for each queue, so that a store knows an item that comes again, and tells it which numbers do
 * not come any more.
 */
import { randomBytes } from 'node:crypto';
import { assert } from '../../errors.js';
import type { Sequencing } from '../../store_client/add_body.js';

/**
 * Numbers that are so far ahead of the lowest one that is not settled wait for it: a store would forget that one for them. It is half
 * of what stores remember of a producer and a queue, because an Add that leaves may have newer items besides.
 */
export const AHEAD_MAX = 8_192;

/** Settled numbers in front are forgotten when they are so many. */
const FORGET_MIN = 1_024;

/** The numbers of one queue, from the lowest that is not settled on. */
class QueueSequences {
  #first = 1;
  /** Whether the number `#first + index` is settled. */
  #settled: boolean[] = [];
  /** Where the lowest is that is not settled. */
  #lowest_at = 0;

  /** Lower numbers are settled. */
  get lowest(): number {
    return this.#first + this.#lowest_at;
  }

  /** The next number that is given. */
  get next(): number {
    return this.#first + this.#settled.length;
  }

  open(): number {
    return this.#first + this.#settled.push(false) - 1;
  }

  settle(sequence: number): void {
    const at = sequence - this.#first;
    assert(this.#settled[at] === false, 'a sequence is settled once');
    this.#settled[at] = true;
    while (this.#settled[this.#lowest_at] === true) this.#lowest_at += 1;
    if (this.#lowest_at < FORGET_MIN || 2 * this.#lowest_at < this.#settled.length) return;
    this.#settled = this.#settled.slice(this.#lowest_at);
    this.#first += this.#lowest_at;
    this.#lowest_at = 0;
  }
}

/** See the head of this file. */
export class Sequences {
  /** Random, so that no two producers have the same; never 0. */
  readonly producer_id = randomBytes(8).readBigUInt64LE() | 1n;
  /** Stores that were seen to take an item with a sequence once only. */
  readonly stores = new Set<number>();
  readonly #queues = new Map<string, QueueSequences>();

  /** The next number for a queue. */
  open(route_key: string): number {
    let queue = this.#queues.get(route_key);
    if (queue === undefined) {
      queue = new QueueSequences();
      this.#queues.set(route_key, queue);
    }
    return queue.open();
  }

  /** The item with this number is not sent to that queue any more. */
  settle(route_key: string, sequence: number): void {
    const queue = this.#queues.get(route_key);
    assert(queue !== undefined, 'the queue gave the sequence');
    queue.settle(sequence);
  }

  /** Whether all of these items have to wait until lower numbers are settled. */
  areAhead(route_key: string, items: readonly { readonly sequence: number }[]): boolean {
    const queue = this.#queues.get(route_key);
    if (queue === undefined) return false;
    const end = queue.lowest + AHEAD_MAX;
    return queue.next > end && items.every(({ sequence }) => sequence >= end);
  }

  /** What a request for the queue says of its items, which have these numbers. */
  sequencing(route_key: string, sequences: readonly number[]): Sequencing {
    const settled_below = this.#queues.get(route_key)?.lowest ?? 0;
    return { producer_id: this.producer_id, settled_below, sequences };
  }
}

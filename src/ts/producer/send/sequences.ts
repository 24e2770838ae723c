/**
 * Sequence numbers for the idempotent producer. Items are numbered per queue, so that the store can recognise a retry.
 * A number is "settled" once the producer will never send it again. Each Add reports the lowest unsettled number, and
 * the store may forget everything below it.
 */
import { randomBytes } from 'node:crypto';
import { assert } from '../../errors.js';
import type { Sequencing } from '../../store_client/add_body.js';

/**
 * How far a number may be ahead of the lowest unsettled one before its item must wait. A store remembers a limited
 * count of numbers per producer and queue, so it could otherwise evict the unsettled number. This is half of the
 * store's limit, because a batch waits only if all its items are this far ahead: a batch that is sent may contain some
 * higher numbers.
 */
export const AHEAD_MAX = 8_192;

/** Minimum length of the settled prefix before it is trimmed from the array. */
const TRIM_MIN = 1_024;

/** Tracks which sequence numbers of one queue are settled. */
class QueueSequences {
  #first = 1;
  /** Whether the number `#first + index` is settled. */
  #settled: boolean[] = [];
  /** The index of the lowest unsettled number. */
  #lowest_index = 0;

  /** The lowest unsettled number. */
  get lowest(): number {
    return this.#first + this.#lowest_index;
  }

  /** The next number to allocate. */
  get next(): number {
    return this.#first + this.#settled.length;
  }

  allocate(): number {
    return this.#first + this.#settled.push(false) - 1;
  }

  settle(sequence: number): void {
    const index = sequence - this.#first;
    assert(this.#settled[index] === false, 'a sequence number must be settled only once');
    this.#settled[index] = true;
    while (this.#settled[this.#lowest_index] === true) this.#lowest_index += 1;
    if (this.#lowest_index < TRIM_MIN || 2 * this.#lowest_index < this.#settled.length) return;
    this.#settled = this.#settled.slice(this.#lowest_index);
    this.#first += this.#lowest_index;
    this.#lowest_index = 0;
  }
}

/** Allocates and settles the sequence numbers of one producer. */
export class Sequences {
  /** Random, so that producers do not collide. Never 0, which means "not idempotent". */
  readonly producer_id = randomBytes(8).readBigUInt64LE() | 1n;
  /** The ids of the stores whose replies have shown that they deduplicate. */
  readonly deduplicating_stores = new Set<number>();
  readonly #queues = new Map<string, QueueSequences>();

  /** Allocates the next sequence number of a queue. */
  allocate(route_key: string): number {
    let queue = this.#queues.get(route_key);
    if (queue === undefined) {
      queue = new QueueSequences();
      this.#queues.set(route_key, queue);
    }
    return queue.allocate();
  }

  /** Marks a number as never to be sent to this queue again. */
  settle(route_key: string, sequence: number): void {
    const queue = this.#queues.get(route_key);
    assert(queue !== undefined, 'a settled sequence number must have been allocated');
    queue.settle(sequence);
  }

  /** Whether all of these items have to wait until lower numbers are settled. */
  areAhead(route_key: string, items: readonly { readonly sequence: number }[]): boolean {
    const queue = this.#queues.get(route_key);
    if (queue === undefined) return false;
    const end = queue.lowest + AHEAD_MAX;
    return queue.next > end && items.every(({ sequence }) => sequence >= end);
  }

  /** Returns the idempotence fields of an Add whose items have these numbers. */
  sequencing(route_key: string, sequences: readonly number[]): Sequencing {
    // No lower sequence number will be sent to this queue again, so the store may forget those numbers.
    const settled_below = this.#queues.get(route_key)?.lowest ?? 0;
    return { producer_id: this.producer_id, settled_below, sequences };
  }
}

/**
 * Sequence numbers for the idempotent producer. Items are numbered per queue, so that the store can recognise a retry.
 * A number is "settled" once the producer will never send it again. Each Add reports the lowest unsettled number, and
 * the store may forget everything below it.
 */
import { randomBytes } from 'node:crypto';
import { RestoreWatch } from '../../common/time/restore_watch.js';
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

/** Tracks which sequence numbers of one queue are settled, and the producer id under which they are sent. */
class QueueSequences {
  readonly #restores = new RestoreWatch();
  #producer_id = 0n;
  /** Whether a copy of this process, from the same memory snapshot, may use the same id. */
  #may_be_shared = false;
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

  /** Returns the producer id for an Add. */
  useProducerId(): bigint {
    this.#watchRestores();
    return this.#producer_id;
  }

  allocate(): number {
    // A retry must keep its id, so the id changes only while all numbers are settled.
    if (this.#lowest_index === this.#settled.length) {
      this.#watchRestores();
      if (this.#may_be_shared) this.#producer_id = newProducerId();
      this.#may_be_shared = false;
    }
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

  #watchRestores(): void {
    if (this.#restores.check(performance.now())) this.#may_be_shared = true;
  }
}

/**
 * Returns a random id. It depends on both clocks, because a snapshot also copies the state of the random generator. It is
 * never 0, which means "not idempotent".
 */
function newProducerId(): bigint {
  const clocks = (BigInt(Date.now()) << 32n) ^ BigInt(Math.round(performance.now() * 1e6));
  return BigInt.asUintN(64, randomBytes(8).readBigUInt64LE() ^ clocks) | 1n;
}

/** Allocates and settles the sequence numbers of one producer. */
export class Sequences {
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
    const queue = this.#queues.get(route_key);
    assert(queue !== undefined, 'the sequence numbers of an Add must have been allocated');
    // No lower sequence number will be sent to this queue again, so the store may forget those numbers.
    return { producer_id: queue.useProducerId(), settled_below: queue.lowest, sequences };
  }
}

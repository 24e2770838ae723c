import type { Environment } from '../../common/environment.js';
import type { LeaseResponse } from '../../protocol/messages.js';
import { BATCH_BYTES_MAX } from '../../protocol/queues/limits.js';
import { sizeOfReply } from './joint_lease.js';

/** The most partitions that one receive asks at once. */
const PARTITIONS_MAX = 8;
/** A partition whose last delivery had this many messages probably has a part of the next batch too. */
const BATCH_MESSAGES_MIN = 4;
/** How long receives ask one partition at a time after one of them has had to give leases back. */
const PAUSE_MS = 10_000;

/** What a partition has reported. */
export interface Ready {
  readonly available: number;
  readonly next_priority: number;
}

/** The most messages that a receive leases from one partition. */
export interface Portion {
  readonly index: number;
  readonly max: number;
}

/**
 * Divides the credit of a receive that one partition cannot fill. A sender's batch is spread over the partitions, and
 * reaches a worker as one batch again only if the worker leases from them at once.
 */
export class CreditSplit {
  readonly #environment: Environment;
  /** The size of the last delivery, by the index of each partition that has delivered a batch and not been asked since. */
  readonly #batches = new Map<number, number>();
  /** The mean size of the messages in the last delivery. */
  #message_bytes = Number.POSITIVE_INFINITY;
  #paused_until_ms = 0;

  constructor(environment: Environment) {
    this.#environment = environment;
  }

  /** Records a reply that has messages. */
  noteDelivery(index: number, reply: LeaseResponse): void {
    const { length } = reply.messages;
    this.#message_bytes = sizeOfReply(reply) / length;
    if (length >= BATCH_MESSAGES_MIN) this.#batches.set(index, length);
    else this.#batches.delete(index);
  }

  /** Makes receives ask one partition at a time for a while. */
  pause(): void {
    this.#paused_until_ms = this.#environment.monotonic_ms() + PAUSE_MS;
  }

  /** Returns portions that add up to `credit`. `first` is the partition whose turn it is, among those in `reports`. */
  divide(credit: number, [first, ready]: [number, Ready], reports: ReadonlyMap<number, Ready>): Portion[] {
    const fits_one_reply = credit * this.#message_bytes <= BATCH_BYTES_MAX;
    const is_paused = this.#environment.monotonic_ms() < this.#paused_until_ms;
    if (ready.available >= credit || !fits_one_reply || is_paused) return [{ index: first, max: credit }];
    const expected = new Map([[first, ready.available]]);
    let spare = credit - ready.available;
    const add = (index: number, count: number): void => {
      if (spare === 0 || expected.size === PARTITIONS_MAX || expected.has(index)) return;
      expected.set(index, Math.min(count, spare));
      spare -= Math.min(count, spare);
    };
    for (const [index, each] of reports) if (each.next_priority === ready.next_priority) add(index, each.available);
    for (const [index, count] of this.#batches) if (!reports.has(index)) add(index, count);
    for (const index of expected.keys()) this.#batches.delete(index);
    // Any of the partitions may have more messages by now, so they get equal parts of the spare credit.
    return Array.from(expected, ([index, count], at) => ({
      index,
      max: count + Math.floor((spare + at) / expected.size),
    }));
  }
}

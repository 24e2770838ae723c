/**
 * Counts how many messages a subscription may still deliver.
 *
 * The worker states a *limit*: the number of messages that the subscription may deliver in all. It raises the limit
 * whenever a slot becomes free. The *credit* is the limit minus the messages delivered so far. Because the limit is a
 * total, a lost or repeated frame cannot give a worker too many messages.
 *
 * Only one delivery is in flight to the worker at a time, so a worker that does not read gets no further leases.
 *
 * | State   | Event                                             | Next state |
 * |---------|---------------------------------------------------|------------|
 * | ready   | `beginDelivery`                                   | writing    |
 * | writing | `endDelivery`, which subtracts the messages sent  | ready      |
 */
import type { Environment } from '../../../common/time/environment.js';
import { assert } from '../../../errors.js';
import { BATCH_MESSAGES_MAX } from '../../../protocol/queues/limits.js';
import { PRESENT_MS } from '../connection/direct_calls.js';

/** A limit of a subscription, and when it arrived by the monotonic clock. */
export interface Limit {
  readonly limit: number;
  readonly at_ms: number;
}

/** The credit of one subscription. */
export class Credit {
  readonly #environment: Environment;
  #state: 'ready' | 'writing' = 'ready';
  #latest: Limit;
  #delivered = 0;
  /** When the limit last rose, by the monotonic clock. */
  #raised_ms = Number.NEGATIVE_INFINITY;
  #has_waited = false;

  constructor(environment: Environment, limit: number) {
    this.#environment = environment;
    this.#latest = { limit, at_ms: environment.monotonic_ms() };
  }

  /** The highest limit that the worker has stated. */
  get latest(): Limit {
    return this.#latest;
  }

  /** The number of messages whose delivery has ended. */
  get delivered(): number {
    return this.#delivered;
  }

  /** The most messages that the next delivery may have. While `is_writing`, it still includes those being written. */
  get available(): number {
    return Math.min(this.#latest.limit - this.#delivered, BATCH_MESSAGES_MAX);
  }

  get is_writing(): boolean {
    return this.#state === 'writing';
  }

  /** Whether the worker may have vanished since it subscribed. It must then confirm even a lease that comes at once. */
  get is_silent(): boolean {
    return this.#has_waited && !this.wasPresent(this.#environment.monotonic_ms());
  }

  /** Whether the worker had just raised its limit at that time, and so was alive. */
  wasPresent(at_ms: number): boolean {
    return at_ms - this.#raised_ms < PRESENT_MS;
  }

  /** Records that the subscription has waited at a master or got messages. Its start no longer proves the worker alive. */
  noteWait(): void {
    this.#has_waited = true;
  }

  /** Takes a new limit, and returns whether it is higher than the previous one. */
  raise(limit: number): boolean {
    if (limit <= this.#latest.limit) return false;
    this.#raised_ms = this.#environment.monotonic_ms();
    this.#latest = { limit, at_ms: this.#raised_ms };
    return true;
  }

  /** Records that a delivery with this many messages is being passed to the worker. */
  beginDelivery(count: number): void {
    assert(this.#state === 'ready', 'a delivery begins after the previous one has been written');
    assert(count > 0 && count <= this.available, 'a delivery stays within the credit');
    this.#state = 'writing';
  }

  /** Records that the delivery has left. It may have fewer messages than it began with, if some did not fit. */
  endDelivery(count: number): void {
    this.#delivered += count;
    this.#state = 'ready';
  }
}

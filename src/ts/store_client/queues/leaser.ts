/**
 * Receives without a subscription, by `Lease` calls. This serves a receive that does not wait, one whose master is of an
 * older release or has no room for a subscription, and one that a watch has directed to a partition.
 */
import type { LeaseResponse } from '../../protocol/messages.js';
import { hasReason } from '../../protocol/queues/errors.js';
import type { ArgumentsOf } from '../../protocol/queues/methods.js';
import type { GroupOfQueue } from './catalog_client.js';
import type { CallOptions, PartitionCallOptions, QueueConnection } from './connection.js';
import type { Readiness, Wait } from './readiness.js';
import { readyPartitions } from './ready_partitions.js';

/** The arguments that all calls of one receive share. */
export type Request = ArgumentsOf<'Lease'>;

/** The reply of a partition, and when its request was sent. */
export interface Leased {
  readonly index: number;
  readonly reply: LeaseResponse;
  readonly sent_ms: number;
}

/**
 * One Lease call examines a limited number of messages, and returns none if all their keys are blocked. This many calls
 * are enough to get past the most blocked messages that a partition can hold.
 */
const EMPTY_LEASES_MAX = 21;
/** How long a waiting receive retries a partition before it turns to the others. */
const PATIENCE_MS = 200;
/** A wait of this length ends without a call if another such wait has made one within `SHARED_ANSWER_MS`. */
const LONG_WAIT_MS = 10_000;
const SHARED_ANSWER_MS = 100;
/** How long a repeated receive waits for a partition that may hold its leases. This outlasts a failover. */
const LOOK_UP_MS = 10_000;

/** Makes the `Lease` calls of one client. Each method resolves to a reply that has messages, or to undefined. */
export class Leaser {
  readonly #connection: QueueConnection;
  readonly #readinessOf: (target: GroupOfQueue) => Readiness;

  constructor(connection: QueueConnection, readinessOf: (target: GroupOfQueue) => Readiness) {
    this.#connection = connection;
    this.#readinessOf = readinessOf;
  }

  /** Finds the leases of an earlier request with the same id, which may have leased from any partition. */
  async findEarlier(target: GroupOfQueue, request: Request, options: CallOptions): Promise<Leased | undefined> {
    const { partitions } = target.queue;
    const { signal, timeout_ms = LOOK_UP_MS } = options;
    const limits = partitions.length === 1 ? options : { signal, timeout_ms: Math.min(timeout_ms, LOOK_UP_MS) };
    const lookUps = Array.from(partitions.keys(), (index) =>
      this.#lease(target, index, { ...request, max: 0 }, limits).catch((error: unknown) =>
        partitions.length > 1 && hasReason(error, 'unavailable') ? undefined : Promise.reject(error),
      ),
    );
    return (await Promise.all(lookUps)).find((leased) => leased !== undefined && leased.reply.messages.length > 0);
  }

  /** Leases from a partition that a watch has reported. */
  async leaseReported(
    target: GroupOfQueue,
    index: number,
    request: Request,
    wait: Wait,
    { signal, timeout_ms }: CallOptions,
  ): Promise<Leased | undefined> {
    const has_others = target.queue.partitions.length > 1;
    const limits = { signal, timeout_ms, patience_ms: has_others ? PATIENCE_MS : undefined };
    const waited_ms = Math.floor(this.#connection.environment.monotonic_ms() - wait.since_ms);
    try {
      const leased = await this.#lease(target, index, { waited_ms, ...request }, limits);
      this.#readinessOf(target).report(index, leased.reply, leased.reply.messages.length > 0);
      return leased.reply.messages.length > 0 ? leased : undefined;
    } catch (error) {
      this.#readinessOf(target).report(index, { available: 0, next_priority: 0 });
      // A watch reports the partition again once it has a master.
      if (has_others && hasReason(error, 'unavailable', 'overloaded') && !error.outcome_unknown) return undefined;
      throw error;
    }
  }

  /**
   * Ends a wait. This finds the messages that a short wait has missed, and reports a failure that the watches have
   * hidden. Thousands of long waits may end together, so one of them asks for all.
   */
  async leaseAtEnd(
    target: GroupOfQueue,
    request: Request,
    wait: Wait,
    options: CallOptions,
  ): Promise<Leased | undefined> {
    const readiness = this.#readinessOf(target);
    const now_ms = this.#connection.environment.monotonic_ms();
    // By its age, a master knows whether the receive has been cancelled.
    const aged = { waited_ms: Math.floor(now_ms - wait.since_ms), ...request };
    if (now_ms - wait.since_ms < LONG_WAIT_MS || wait.signal?.aborted) return this.leaseFromAny(target, aged, options);
    if (now_ms < readiness.asked_ms + SHARED_ANSWER_MS) return undefined;
    readiness.asked_ms = now_ms;
    return this.leaseFromAny(target, aged, options);
  }

  /** Leases from any partition that has messages now. */
  async leaseFromAny(target: GroupOfQueue, request: Request, options: CallOptions): Promise<Leased | undefined> {
    const indexes = target.queue.partitions.length === 1 ? [0] : readyPartitions(this.#connection, target, options);
    for await (const index of indexes) {
      for (let left = EMPTY_LEASES_MAX; left > 0; left -= 1) {
        const leased = await this.#lease(target, index, request, options);
        if (leased.reply.messages.length > 0) return leased;
        if (leased.reply.available === 0) break;
      }
    }
    return undefined;
  }

  /** An abort waits for a call that may have leased messages, because they would stay leased until they expire. */
  async #lease(
    { queue, group_id }: GroupOfQueue,
    index: number,
    request: Request,
    options: PartitionCallOptions,
  ): Promise<Leased> {
    const { signal, timeout_ms, patience_ms } = options;
    const limits = { timeout_ms, patience_ms, signal, needs_outcome: true };
    const sent_ms = this.#connection.environment.monotonic_ms();
    const reply = await this.#connection.callPartition('Lease', { queue, index, group_id }, request, limits);
    return { index, reply, sent_ms };
  }
}

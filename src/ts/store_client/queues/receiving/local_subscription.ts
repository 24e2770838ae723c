/**
 * A local subscription: the part of a worker's subscription that runs at the master on this thread. The master keeps the
 * credit and delivers again and again, so no delivery needs a call. It counts from zero, whereas the worker counts from
 * the start of its subscription, so this file translates the limits between them.
 */
import type { Environment } from '../../../common/time/environment.js';
import type { Init, LeaseRequest, LeaseResponse } from '../../../protocol/messages.js';
import type { QueueError } from '../../../protocol/queues/errors.js';
import type { GroupOfQueue } from '../catalog/catalog_client.js';
import { LostDeliveriesError, type MasterSubscription, type OwnStore } from '../connection/direct_calls.js';
import type { Credit } from './credit.js';
import type { Delivery } from './received_messages.js';

/** The master of a partition that runs on this thread. */
export type LocalMaster = Pick<OwnStore, 'subscribe'>;

/** What a local subscription needs of the worker's subscription. */
export interface LocalSubscriptionHost {
  readonly environment: Environment;
  readonly credit: Credit;
  readonly target: GroupOfQueue;
  /** Passes a delivery on to the worker, or returns it if it is the last. */
  take(delivery: Delivery): Delivery | undefined;
  /** Gets the failure or the return code with which the master has ended the local subscription. */
  onFailure(failure: QueueError | number): void;
}

/** One local subscription. The worker's subscription tells it about each change of the credit. */
export class LocalSubscription {
  readonly #host: LocalSubscriptionHost;
  /** The number of messages that were delivered before it began. */
  readonly #offset: number;
  /** Set from `run` until the master ends the local subscription. */
  #at_master: MasterSubscription | undefined;

  constructor(host: LocalSubscriptionHost) {
    this.#host = host;
    this.#offset = host.credit.delivered;
  }

  /**
   * Resolves to the subscription's last delivery, or to undefined if the master refuses or ends it before that.
   * Rejects with LostDeliveriesError if the master may have leases under several request ids.
   */
  run(master: LocalMaster, request: Init<LeaseRequest>): Promise<Delivery | undefined> {
    const { environment, credit, target, take, onFailure } = this.#host;
    const first = credit.latest;
    // The master measures the wait under the first limit only from now on.
    const earlier_ms = Math.floor(environment.monotonic_ms() - first.at_ms);
    return new Promise((resolve, reject) => {
      const onDelivery = (reply: LeaseResponse, master_limit: number): void => {
        const confirm = at_master && reply.needs_confirmation ? confirmation(at_master, reply) : undefined;
        const limit = Math.max(first.limit, master_limit + this.#offset);
        const waited_ms = reply.waited_ms + (limit === first.limit ? earlier_ms : 0);
        const last = take({ target, index: 0, reply, confirm, limit, waited_ms });
        if (last === undefined) return;
        resolve(last);
        at_master?.cancel();
        at_master?.resume(0);
      };
      const onEnd = (failure: QueueError | number | undefined): void => {
        this.#at_master = undefined;
        if (failure instanceof LostDeliveriesError) reject(failure);
        if (failure !== undefined) onFailure(failure);
        resolve(undefined);
      };
      const at_master = master.subscribe(request, { onDelivery, onEnd });
      if (at_master === undefined) return resolve(undefined);
      this.#at_master = at_master;
      at_master.start();
      // The request's `max` is at most one batch, and the credit may be larger.
      if (credit.latest.limit - this.#offset > (request.max ?? 0)) this.raise();
    });
  }

  /** Gives the master the worker's latest limit. */
  raise(): void {
    this.#at_master?.raise(this.#host.credit.latest.limit - this.#offset);
  }

  /** Tells the master that its delivery has left with this many messages. */
  resume(count: number): void {
    this.#at_master?.resume(count);
  }

  /** Ends the local subscription. A lease whose commit is in progress still becomes the last delivery. */
  cancel(): void {
    this.#at_master?.cancel();
    // The master would otherwise wait for a worker that may never read.
    if (this.#host.credit.is_writing) this.#at_master?.resume(0);
  }
}

/** The result keeps only the numbers of the leases in memory, because a slow client may confirm them late. */
function confirmation(subscription: MasterSubscription, { messages }: LeaseResponse): () => void {
  const leases = messages.map(({ lease }) => lease);
  return () => subscription.confirm(leases);
}

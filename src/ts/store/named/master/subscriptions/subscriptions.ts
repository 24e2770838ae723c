/**
 * This folder holds the subscriptions: requests that wait at a partition's master with credit, which is the number of
 * messages that their worker can start. The master leases for them in the same Paxos instance as the command that makes
 * a message ready (docs/internals/named-queues.md#subscriptions). None of this is replicated.
 */
import { ignoreFailure } from '../../../../errors.js';
import type {
  ConfirmRequest,
  CountResponse,
  LeaseRequest,
  QueueTarget,
  UnsubscribeRequest,
} from '../../../../protocol/messages.js';
import { QueueError } from '../../../../protocol/queues/errors.js';
import { SettleAction } from '../../../../protocol/queues/methods.js';
import type { RpcCaller } from '../../../../rpc/server/connection.js';
import type { QueueContext } from '../../context.js';
import type { LeaseGrant } from '../../replicated/leases/grant.js';
import type { Share, Watches } from '../methods/watches.js';

/** Leases up to `max` messages for a request. With 0, it only returns the leases of the request's earlier attempts. */
export type Grant = (max: number) => Promise<readonly LeaseGrant[]>;

/** The leases of a request, and the time between its arrival and the proposal of their command. */
export interface Served {
  readonly grants: readonly LeaseGrant[];
  readonly waited_ms: number;
}

interface Subscription {
  readonly id: string;
  is_cancelled: boolean;
  /** Whether another attempt of the same request has got leases, which this one must return too. */
  must_look_up: boolean;
  /** Ends the wait in the line, if there is one. */
  leave: () => void;
}

const NOTHING: Served = { grants: [], waited_ms: 0 };

/** The subscriptions of one replica. Each ends with its first messages. */
export class Subscriptions {
  readonly #context: QueueContext;
  readonly #watches: Watches;
  /** By partition, group and request id. A worker that has reconnected has two until its old connection times out. */
  readonly #by_request = new Map<string, Set<Subscription>>();

  constructor(context: QueueContext, watches: Watches) {
    this.#context = context;
    this.#watches = watches;
  }

  /** Waits up to `wait_ms` for leases. It ends sooner, without any, if the caller is gone or has unsubscribed. */
  async serve(target: QueueTarget, request: LeaseRequest, caller: RpcCaller, grant: Grant): Promise<Served> {
    const key = keyOf(target, request.request_id);
    const attempts = this.#by_request.get(key) ?? new Set();
    const subscription = { id: request.subscription_id, is_cancelled: false, must_look_up: true, leave: ignore };
    this.#by_request.set(key, attempts.add(subscription));
    const forgetCaller = caller.onGone(() => cancel(subscription));
    try {
      const served = await this.#wait(target, request, subscription, grant);
      if (served.grants.length === 0) return NOTHING;
      if (caller.gone) return await this.#release(target, served.grants);
      for (const other of request.request_id === '' ? [] : attempts) {
        other.must_look_up = true;
        other.leave();
      }
      return served;
    } finally {
      forgetCaller();
      attempts.delete(subscription);
      if (attempts.size === 0) this.#by_request.delete(key);
    }
  }

  /** Handles an Unsubscribe request. The count is that of the subscriptions that it ends. */
  unsubscribe(target: QueueTarget, { request_id, subscription_id }: UnsubscribeRequest): CountResponse {
    this.#context.partition(target);
    const found = [...(this.#by_request.get(keyOf(target, request_id)) ?? [])].filter(
      ({ id }) => id === subscription_id,
    );
    for (const subscription of found) cancel(subscription);
    return { count: found.length };
  }

  /** Handles a Confirm request. The count is that of the leases that were unconfirmed. */
  confirm(target: QueueTarget, { leases }: ConfirmRequest): CountResponse {
    this.#context.partition(target);
    return { count: this.#context.unconfirmed.confirm(target, leases) };
  }

  async #wait(target: QueueTarget, request: LeaseRequest, subscription: Subscription, grant: Grant): Promise<Served> {
    const { environment, wait_limits } = this.#context.options;
    const arrived_ms = environment.monotonic_ms();
    const until_ms = arrived_ms + Math.min(request.wait_ms, wait_limits.wait_max_ms);
    const wait = { credit: request.max, per_key: request.per_key, since_ms: arrived_ms - request.waited_ms, until_ms };
    while (!subscription.is_cancelled) {
      let share: Share | null = null;
      if (!subscription.must_look_up) {
        share = await new Promise<Share | null>((resolve) => {
          subscription.leave = this.#watches.waitForShare(target, wait, resolve);
        });
        if (share === null && (subscription.is_cancelled || !subscription.must_look_up)) break;
      }
      subscription.must_look_up = false;
      const waited_ms = environment.monotonic_ms() - arrived_ms;
      try {
        const grants = await grant(share?.count ?? 0);
        if (grants.length > 0) return { grants, waited_ms };
      } finally {
        share?.end();
      }
    }
    return NOTHING;
  }

  /** Gives back the leases of a caller that has gone, unless a repetition of its request has returned them. */
  async #release(target: QueueTarget, grants: readonly LeaseGrant[]): Promise<Served> {
    const [ids, leases] = [grants.map(({ id }) => id), grants.map(({ lease }) => lease)];
    const settlement = { action: SettleAction.RELEASE, ids, leases, unless_repeated: true };
    await this.#context.apply(target, 'settle', { settlement }).catch(ignoreFailure);
    // A caller that was only silent still reads this, and finds any remaining leases by repeating its request.
    throw new QueueError('unavailable', 'the subscription has ended, because its client was silent', true);
  }
}

function keyOf({ queue_id, group_id }: QueueTarget, request_id: string): string {
  return `${queue_id} ${group_id} ${request_id}`;
}

function cancel(subscription: Subscription): void {
  subscription.is_cancelled = true;
  subscription.leave();
}

function ignore(): void {}

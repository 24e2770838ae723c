import { tryPromise } from '../../../../common/promises/try_promise.js';
import { nextRequestId } from '../../../../common/stream/stream_versions.js';
import type { LeaseRequest, LeaseResponse, QueueTarget } from '../../../../protocol/messages.js';
import { BATCH_MESSAGES_MAX } from '../../../../protocol/queues/limits.js';
import type { RpcCaller } from '../../../../rpc/server/connection.js';
import { type MasterSubscription, PRESENT_MS } from '../../../../store_client/queues/direct_calls.js';
import type { QueueContext } from '../../context.js';
import type { LeaseGrant } from '../../replicated/leases/grant.js';
import { type LeaseWait, type Leasing, requestDigest } from '../methods/leasing.js';
import type { CreditWait, Share, Watches } from '../methods/watches.js';
import type { Repetitions } from './repetitions.js';

/** The parts of a master that its subscriptions use. */
export interface SubscriptionTools {
  readonly context: QueueContext;
  readonly watches: Watches;
  readonly leasing: Leasing;
  readonly repetitions: Repetitions;
}

/** The worker's side of a subscription. Neither function may throw. */
export interface Recipient {
  /** `limit` is the one under which the messages were leased, and the reply's `waited_ms` counts from its arrival. */
  onDelivery(reply: LeaseResponse, limit: number): void;
  /** Gets the failure that has ended the subscription, or undefined. */
  onEnd(error: unknown): void;
}

/**
 * A worker's credit at the master of one partition. The limit is the number of messages that the subscription may
 * deliver in all, and each delivery has the next request id. It has one lease command in progress at a time, so that an
 * empty one leaves no gap in those ids, by which a worker finds the deliveries that it has lost.
 */
export class Subscription implements MasterSubscription, CreditWait {
  readonly #tools: SubscriptionTools;
  readonly #target: QueueTarget;
  /** Its `request_id` is that of the next delivery. */
  readonly #request: LeaseRequest;
  readonly #caller: RpcCaller;
  readonly #recipient: Recipient;
  #digest: Uint8Array;
  #limit: number;
  #delivered = 0;
  /** By the monotonic clock: when the limit arrived, and until when the worker is taken to be alive. */
  #limit_ms: number;
  #present_until_ms: number;
  /** When the wait for the next delivery began. */
  #since_ms: number | undefined;
  /** `busy` lasts from the proposal of a lease until its delivery has left. */
  #state: 'idle' | 'waiting' | 'busy' | 'ended' = 'idle';
  #is_cancelled = false;
  /** Whether another attempt of the request may have leases, which this one must return too. */
  #must_look_up = true;
  #leaveLine: () => void = ignore;

  /** The subscription takes over `request`, whose `max` is its first limit. Call `start` next. */
  constructor(tools: SubscriptionTools, target: QueueTarget, request: LeaseRequest, caller: RpcCaller, to: Recipient) {
    this.#tools = tools;
    this.#target = target;
    this.#request = request;
    this.#caller = caller;
    this.#recipient = to;
    this.#digest = requestDigest(request.request_id);
    this.#limit = request.max;
    this.#limit_ms = this.#now();
    this.#since_ms = this.#limit_ms - request.waited_ms;
    // A worker that has not waited was alive a moment ago.
    this.#present_until_ms = this.#since_ms + 1;
  }

  get credit(): number {
    return Math.min(this.#limit - this.#delivered, BATCH_MESSAGES_MAX);
  }

  get per_key(): number {
    return this.#request.per_key;
  }

  /** The id by which Unsubscribe names this attempt of the request. */
  get id(): string {
    return this.#request.subscription_id;
  }

  start(): void {
    this.#tools.repetitions.add(this.#target, this.#request.request_id, this);
    this.#continue();
  }

  raise(limit: number): void {
    if (limit <= this.#limit) return;
    this.#limit = limit;
    this.#limit_ms = this.#now();
    this.#present_until_ms = this.#limit_ms + PRESENT_MS;
    this.#continue();
  }

  resume(delivered: number): void {
    if (this.#state !== 'busy') return;
    this.#delivered += delivered;
    this.#since_ms = undefined;
    this.#state = 'idle';
    if (!this.#is_cancelled) this.#useNextId();
    this.#continue();
  }

  cancel(): void {
    this.#is_cancelled = true;
    this.#leaveLine();
    this.#continue();
  }

  confirm(leases: readonly number[]): void {
    this.#tools.context.unconfirmed.confirm(this.#target, leases);
  }

  /** Tells the subscription that another attempt of its request has got leases. */
  lookUp(): void {
    this.#must_look_up = true;
    this.#leaveLine();
  }

  #useNextId(): void {
    const [{ repetitions }, request] = [this.#tools, this.#request];
    repetitions.delete(this.#target, request.request_id, this);
    request.request_id = nextRequestId(request.request_id);
    repetitions.add(this.#target, request.request_id, this);
    this.#digest = requestDigest(request.request_id);
    this.#must_look_up = true;
  }

  #continue(): void {
    if (this.#state !== 'idle') return;
    if (this.#is_cancelled) this.#end(undefined);
    else if (this.credit > 0) {
      try {
        this.#lookUpOrWait();
      } catch (error) {
        this.#end(error);
      }
    }
  }

  #lookUpOrWait(): void {
    const { leasing, watches } = this.#tools;
    this.#since_ms ??= this.#now();
    const earlier = this.#must_look_up ? leasing.grant(this.#target, this.#request, this.#digest, 0, false) : undefined;
    this.#must_look_up = false;
    if (earlier instanceof Promise) this.#await(earlier, undefined);
    else {
      this.#state = 'waiting';
      this.#leaveLine = watches.waitForShare(this.#target, this, this.#since_ms, this.#onShare);
    }
  }

  /** The line calls this right after a command that may make messages ready, so the lease joins that commit. */
  readonly #onShare = (share: Share | null): void => {
    if (share === null) {
      // Unless this subscription has asked to leave the line, the store is stopping.
      this.#is_cancelled ||= !this.#must_look_up;
      this.#state = 'idle';
      this.#continue();
      return;
    }
    const { count } = share;
    const grant = () => this.#tools.leasing.grant(this.#target, this.#request, this.#digest, count, count > 0);
    this.#await(tryPromise(grant), share);
  };

  #await(granting: Promise<readonly LeaseGrant[]>, share: Share | undefined): void {
    this.#state = 'busy';
    const [now_ms, limit] = [this.#now(), this.#limit];
    const wait = { waited_ms: now_ms - this.#limit_ms, may_have_vanished: now_ms >= this.#present_until_ms };
    const onGranted = (grants: readonly LeaseGrant[]): void => {
      share?.end();
      if (grants.length > 0) this.#deliver(grants, wait, limit);
      else this.#keepWaiting();
    };
    granting.then(onGranted, (error: unknown) => {
      share?.end();
      this.#end(error);
    });
  }

  #deliver(grants: readonly LeaseGrant[], wait: LeaseWait, limit: number): void {
    const { leasing, repetitions } = this.#tools;
    repetitions.wakeOthers(this.#target, this.#request.request_id, this);
    // Only a limit that rises proves that the worker is alive at a later delivery.
    if (this.#limit === this.#request.max) this.#present_until_ms = 0;
    const onReply = (reply: LeaseResponse): void =>
      reply.messages.length > 0 ? this.#recipient.onDelivery(reply, limit) : this.#keepWaiting();
    let reply: LeaseResponse | Promise<LeaseResponse>;
    try {
      reply = leasing.reply(this.#target, this.#request, grants, this.#caller, wait);
    } catch (error) {
      reply = Promise.reject(error);
    }
    if (reply instanceof Promise) reply.then(onReply, (error: unknown) => this.#end(error));
    else onReply(reply);
  }

  /** After an empty lease, the subscription keeps its place in the line. */
  #keepWaiting(): void {
    this.#state = 'idle';
    this.#continue();
  }

  #end(error: unknown): void {
    this.#state = 'ended';
    this.#tools.repetitions.delete(this.#target, this.#request.request_id, this);
    this.#recipient.onEnd(error);
  }

  #now(): number {
    return this.#tools.context.options.environment.monotonic_ms();
  }
}

function ignore(): void {}

import { tryPromise } from '../../../../common/promises/try_promise.js';
import { nextRequestId } from '../../../../common/stream/stream_versions.js';
import type { LeaseRequest, LeaseResponse, QueueTarget } from '../../../../protocol/messages.js';
import { BATCH_MESSAGES_MAX } from '../../../../protocol/queues/limits.js';
import type { RpcCaller } from '../../../../rpc/server/connection.js';
import {
  LostDeliveriesError,
  type MasterSubscription,
  PRESENT_MS,
} from '../../../../store_client/queues/connection/direct_calls.js';
import type { QueueContext } from '../../context.js';
import type { LeaseGrant } from '../../replicated/leases/grant.js';
import { type Leasing, requestDigest } from '../methods/leasing.js';
import type { CommitWaits } from './commit_waits.js';
import { type PendingLease, releasePending } from './pending_leases.js';
import type { Repetitions } from './repetitions.js';
import type { CreditWait, Share, Watches } from './waiting_lines.js';

/** The most lease commands of one subscription between their proposal and their delivery. */
export const PENDING_LEASES_MAX = 8;
/** Leases of this many messages do not overlap, because smaller batches would lower the throughput. */
export const LARGE_LEASE = 32;
/** Leases wait behind earlier deliveries for this long after their grant, and for at most this part of their duration. */
const STALL_MS_MAX = 250;
const STALL_SHARE_MAX = 1 / 4;

/** The parts of a master that its subscriptions use. */
export interface SubscriptionTools {
  readonly context: QueueContext;
  readonly watches: Watches;
  readonly leasing: Leasing;
  readonly repetitions: Repetitions;
  readonly commits: CommitWaits;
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
 * deliver in all, and each delivery has the next request id. A worker finds lost deliveries by those ids, so they must
 * have no gap. A lease command that overlaps the previous one therefore has an effect only if that one had.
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
  /** Oldest first. */
  readonly #pending: PendingLease[] = [];
  /** The oldest lease is `busy` from the end of its command, and `sent` while its delivery awaits `resume`. */
  #state: 'open' | 'busy' | 'sent' | 'ended' = 'open';
  /** Whether the last lease was neither empty, which would void those behind it, nor large. */
  #was_small = true;
  /** The release of the leases behind the oldest one. */
  #releasing: Promise<boolean> | undefined;
  #cancelStallTimer: (() => void) | undefined;
  #is_cancelled = false;
  /** Whether another attempt of the request may have leases, which this one must return too. */
  #must_look_up = true;
  #is_in_line = false;
  #endWait: () => void = ignore;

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
    let credit = Math.min(this.#limit - this.#delivered, BATCH_MESSAGES_MAX);
    for (const { count } of this.#pending) credit -= count;
    return credit;
  }

  get overlaps(): boolean {
    const { context, commits } = this.#tools;
    // A subscription whose limit has never risen may end with any delivery.
    if (!commits.are_slow || !this.#was_small || this.#limit === this.#request.max) return false;
    // The supply counts neither the later messages of a key nor the tokens of a rate limit.
    if (this.per_key > 1 || this.#settings?.rate_per_s !== 0) return false;
    return context.hasFeature(context.paxosGroupOf(this.#target), 'overlapping_leases');
  }

  get per_key(): number {
    return this.#request.per_key;
  }

  get channel_of(): string | undefined {
    return this.#request.is_channel ? this.id : undefined;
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
    if (this.#state !== 'sent') return;
    this.#state = 'busy';
    this.#delivered += delivered;
    this.#since_ms = undefined;
    if (this.#is_cancelled) this.#releaseSuccessors();
    else this.#useNextId();
    this.#afterRelease(this.#finishOldest);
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
    this.#continue();
  }

  get #settings() {
    return this.#tools.context.find(this.#target)?.groups.get(this.#target.group_id)?.settings;
  }

  #useNextId(): void {
    const [{ repetitions }, request, next] = [this.#tools, this.#request, this.#pending[1]];
    repetitions.delete(this.#target, request.request_id, this);
    request.request_id = next?.request_id ?? nextRequestId(request.request_id);
    repetitions.add(this.#target, request.request_id, this);
    this.#digest = next?.digest ?? requestDigest(request.request_id);
    this.#must_look_up = true;
  }

  readonly #continue = (): void => {
    if (this.#state !== 'open' || this.#is_in_line) return;
    const oldest = this.#pending[0];
    if (oldest?.outcome !== undefined) {
      this.#state = 'busy';
      if ('error' in oldest.outcome) this.#fail(oldest.outcome.error);
      else this.#deliver(oldest, oldest.outcome);
    } else if (this.#is_cancelled) {
      if (oldest === undefined) this.#end(undefined);
    } else if (this.credit > 0) {
      try {
        if (oldest === undefined) this.#lookUpOrWait();
        else if (oldest.count > 0 && this.#pending.length < PENDING_LEASES_MAX && this.overlaps)
          this.#enterLine(this.#now());
      } catch (error) {
        this.#is_in_line = false;
        // Otherwise the subscription tries again after its next delivery.
        if (oldest === undefined) this.#end(error);
      }
    }
  };

  #lookUpOrWait(): void {
    const [{ leasing }, request] = [this.#tools, this.#request];
    this.#since_ms ??= this.#now();
    const earlier = this.#must_look_up ? leasing.grant(this.#target, request, this.#digest, 0, false) : undefined;
    this.#must_look_up = false;
    if (earlier instanceof Promise) this.#await(earlier, request.request_id, this.#digest, undefined);
    else this.#enterLine(this.#since_ms);
  }

  #enterLine(since_ms: number): void {
    this.#is_in_line = true;
    this.#endWait = this.#tools.watches.waitForShare(this.#target, this, since_ms, this.#onShare);
  }

  #leaveLine(): void {
    this.#is_in_line = false;
    this.#endWait();
  }

  /** The line calls this right after a command that may make messages ready, so the lease joins that commit. */
  readonly #onShare = (share: Share | null): void => {
    if (share === null) {
      // Unless this subscription has asked to leave the line, the store is stopping.
      if (this.#is_in_line) this.cancel();
      return;
    }
    this.#is_in_line = false;
    const [{ leasing }, { count }, previous] = [this.#tools, share, this.#pending.at(-1)];
    const request_id = previous ? nextRequestId(previous.request_id) : this.#request.request_id;
    const digest = previous ? requestDigest(request_id) : this.#digest;
    const grant = () => leasing.grant(this.#target, this.#request, digest, count, count > 0, previous?.digest);
    this.#await(tryPromise(grant), request_id, digest, share);
    // The line first serves the other subscriptions.
    if (count > 0 && this.overlaps) queueMicrotask(this.#continue);
  };

  #await(granting: PendingLease['granting'], request_id: string, digest: Uint8Array, share: Share | undefined): void {
    const { commits } = this.#tools;
    const [now_ms, idle_ms] = [this.#now(), commits.idle_ms];
    // biome-ignore format: the fields share lines.
    const lease: PendingLease = {
      request_id, digest, granting, count: share?.count ?? 0, limit: this.#limit, outcome: undefined,
      waited_ms: now_ms - this.#limit_ms, may_have_vanished: now_ms >= this.#present_until_ms, granted_ms: undefined,
    };
    this.#pending.push(lease);
    const finish = (outcome: PendingLease['outcome']): void => {
      lease.outcome = outcome;
      this.#leaveLine();
      share?.end();
      this.#continue();
    };
    const onGranted = (grants: readonly LeaseGrant[]): void => {
      if (grants.length > 0) commits.record(now_ms, idle_ms);
      this.#was_small = grants.length > 0 && grants.length < LARGE_LEASE;
      lease.granted_ms = this.#now();
      finish(grants);
    };
    granting.then(onGranted, (error: unknown) => finish({ error }));
  }

  #deliver(lease: PendingLease, grants: readonly LeaseGrant[]): void {
    if (grants.length === 0) {
      this.#keepWaiting();
      return;
    }
    const { leasing, repetitions } = this.#tools;
    repetitions.wakeOthers(this.#target, this.#request.request_id, this);
    // Only a limit that rises proves that the worker is alive at a later delivery.
    if (this.#limit === this.#request.max) this.#present_until_ms = 0;
    if (this.#pending.length > 1) this.#startStallTimer();
    const onReply = (reply: LeaseResponse): void =>
      reply.messages.length > 0 ? this.#send(lease, reply) : this.#keepWaiting();
    let reply: LeaseResponse | Promise<LeaseResponse>;
    try {
      reply = leasing.reply(this.#target, this.#request, grants, this.#caller, lease);
    } catch (error) {
      reply = Promise.reject(error);
    }
    if (reply instanceof Promise) reply.then(onReply, (error: unknown) => this.#fail(error));
    else onReply(reply);
  }

  #send({ count, limit }: PendingLease, reply: LeaseResponse): void {
    // After its last delivery, a worker would not learn that a release has failed. And the leases of another attempt
    // may need the credit of the later commands.
    if (this.#is_cancelled || reply.messages.length > count) this.#releaseSuccessors();
    this.#afterRelease(() => {
      this.#state = 'sent';
      this.#recipient.onDelivery(reply, limit);
    });
  }

  /** Leases behind a worker that reads slowly would expire, and that would count an attempt. */
  #startStallTimer(): void {
    const lease_ms = this.#request.lease_ms || (this.#settings?.lease_ms ?? 0);
    const now_ms = this.#now();
    const due_ms = (this.#pending[1]?.granted_ms ?? now_ms) + Math.min(STALL_MS_MAX, lease_ms * STALL_SHARE_MAX);
    const delay_ms = Math.max(0, Math.ceil(due_ms - now_ms));
    this.#cancelStallTimer = this.#tools.context.options.environment.after(delay_ms, () => this.#releaseSuccessors());
  }

  /** After an empty lease, the subscription keeps its request id, and its place in the line. */
  #keepWaiting(): void {
    this.#releaseSuccessors();
    this.#afterRelease(this.#finishOldest);
  }

  #fail(error: unknown): void {
    this.#releaseSuccessors();
    this.#afterRelease(() => this.#end(error));
  }

  /** Gives back the leases behind the oldest one. */
  #releaseSuccessors(): void {
    if (this.#pending.length <= 1) return;
    this.#releasing = releasePending(this.#tools.context, this.#target, this.#pending.splice(1));
    this.#releasing.catch(this.#tools.context.options.onFatal);
  }

  /** Runs `next` as soon as no release is in progress. A failed release ends the subscription instead. */
  #afterRelease(next: () => void): void {
    const releasing = this.#releasing;
    this.#releasing = undefined;
    if (releasing === undefined) next();
    else releasing.then((is_done) => (is_done ? next() : this.#end(new LostDeliveriesError())), ignore);
  }

  readonly #finishOldest = (): void => {
    this.#cancelStallTimer?.();
    this.#cancelStallTimer = undefined;
    this.#pending.shift();
    this.#state = 'open';
    this.#continue();
  };

  #end(error: unknown): void {
    this.#state = 'ended';
    this.#cancelStallTimer?.();
    this.#tools.repetitions.delete(this.#target, this.#request.request_id, this);
    this.#recipient.onEnd(error);
  }

  #now(): number {
    return this.#tools.context.options.environment.monotonic_ms();
  }
}

function ignore(): void {}

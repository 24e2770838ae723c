/**
 * Divides a subscription's credit among channels: receives that wait at the same time, at least one at each partition.
 * A new message then finds credit at its master, and is leased in the commit that stores it
 * (docs/internals/delivery.md#channels).
 */
import { setMaxListeners } from 'node:events';
import { nextRequestId } from '../../../common/stream/stream_versions.js';
import { Backoff } from '../../../common/time/backoff.js';
import { type Environment, sleep } from '../../../common/time/environment.js';
import { hasReason, QueueError } from '../../../protocol/queues/errors.js';
import type { GroupOfQueue } from '../catalog/catalog_client.js';
import { type ChannelPolicy, OPENING_DELAY_MS } from './channel_policy.js';
import type { Request } from './leaser.js';
import { CONFIRMED_WAIT_MS, type Leases, type Receiver } from './receiver.js';
import type { SubscribeWait } from './subscriber.js';

/** The duration of one receive. The worker remembers every limit that it has stated since the oldest one began. */
const WAIT_MS = 10_000;
/** The channels close after this time without a delivery, because watches cost less. */
const IDLE_MS = 30_000;
/** The channels close if a partition has had no credit for this long, or if the worker has not read a delivery. */
const STALLED_MS = 20;
/** How long closing channels may keep their credit. Later leases are released, so that one partition stalls no other. */
const CLOSING_MS = 500;
/** The pauses between the attempts to find or release a channel's leases while its partition has no master. */
const RETRY_BACKOFF = { first_ms: 100, longest_ms: 2_000 };

/** A limit of a subscription, and when it arrived by the monotonic clock. */
export interface Limit {
  readonly limit: number;
  readonly at_ms: number;
}

/** What channels need of their subscription. */
export interface ChannelHost {
  readonly environment: Environment;
  readonly receiver: Receiver;
  readonly policy: ChannelPolicy;
  readonly target: GroupOfQueue;
  /** The fields that all receives share. */
  readonly request: Request;
  /** The request id of each channel's next delivery. The channels advance them. */
  readonly request_ids: string[];
  readonly master_wait_ms: number | undefined;
  /** Fires when the subscription is interrupted or has ended. */
  readonly signal: AbortSignal;
  limit(): Limit;
  /** The number of further messages that the worker may get. It is valid only while the subscription is not paused. */
  credit(): number;
  isPaused(): boolean;
  isSilent(): boolean;
  /** `channel` counts from 1, and the leases began after `limit` arrived. */
  deliver(leases: Leases, limit: Limit, channel: number): void;
  /** Ends the subscription with an error, after which the worker looks for the leases of all channels. */
  fail(error: unknown): void;
}

/** The channels of one subscription, from when they open until they close. In this class they count from 0. */
export class Channels {
  readonly #host: ChannelHost;
  readonly #count: number;
  readonly #closing = new AbortController();
  /** The channels that have a receive or its leases, oldest first, each with the limit at its start. */
  readonly #busy = new Map<number, Limit>();
  /** The leases that wait for the subscription to resume, by channel. */
  readonly #arrived = new Map<number, Leases>();
  /** The number of receives in progress at each partition, and the credit that all of them hold. */
  readonly #receives: number[];
  #reserved = 0;
  #delivered_ms: number;
  /** Whether `run` has returned the credit to the subscription. */
  #has_ended = false;
  /** Cancels the timer of a stall, or that of the closing. */
  #cancelTimer: (() => void) | undefined;
  #onEnd: (() => void) | undefined;

  /** `count` is a multiple of the number of partitions, and at most the subscription's credit. */
  constructor(host: ChannelHost, count: number) {
    this.#host = host;
    this.#count = count;
    this.#receives = host.target.queue.partitions.map(() => 0);
    this.#delivered_ms = host.environment.monotonic_ms();
    setMaxListeners(0, this.#closing.signal);
  }

  /** Whether a channel may have leases that are neither delivered nor released. This can outlast `run`. */
  get may_have_leases(): boolean {
    return this.#busy.size > 0;
  }

  /** Opens the channels, and resolves once they deliver nothing more. */
  run(): Promise<void> {
    return new Promise((resolve) => {
      this.#onEnd = resolve;
      // If workers stood in the same order at every partition, the first ones would get all of a small burst.
      for (let channel = 0; channel < this.#count; channel += 1)
        this.#start(channel, this.#host.environment.random() % OPENING_DELAY_MS);
    });
  }

  /** Delivers, releases and receives whatever is due. Call it after each change of the subscription. */
  advance(): void {
    const host = this.#host;
    if (host.signal.aborted) this.close();
    for (const [channel, leases] of this.#arrived) {
      const is_wanted = !host.signal.aborted && !this.#has_ended;
      if (is_wanted && host.isPaused()) break;
      this.#arrived.delete(channel);
      if (is_wanted) this.#deliver(channel, leases);
      else void this.#release(channel, leases);
    }
    if (!this.#closing.signal.aborted) this.#refill();
    else if (this.#busy.size === 0) this.#end();
  }

  /** Takes the credit back from the partitions. The caller then calls `advance`. */
  close(): void {
    if (this.#closing.signal.aborted) return;
    this.#closing.abort();
    this.#cancelTimer?.();
    this.#cancelTimer = this.#host.environment.after(CLOSING_MS, () => {
      this.#host.policy.suspend();
      this.#end();
      this.advance();
    });
  }

  #end(): void {
    this.#has_ended = true;
    this.#cancelTimer?.();
    this.#onEnd?.();
  }

  #refill(): void {
    if (!this.#host.isPaused()) {
      // A partition without credit comes before the spare channels of the others.
      for (const [index, receives] of this.#receives.entries()) if (receives === 0) this.#start(index);
      for (let channel = 0; channel < this.#count; channel += 1) this.#start(channel);
    }
    if (this.#arrived.size > 0 || this.#receives.includes(0)) {
      this.#cancelTimer ??= this.#host.environment.after(STALLED_MS, this.#onStalled);
    } else {
      this.#cancelTimer?.();
      this.#cancelTimer = undefined;
    }
  }

  readonly #onStalled = (): void => {
    this.close();
    this.advance();
  };

  #start(channel: number, waited_ms = 0): void {
    if (this.#busy.has(channel)) return;
    const credit = this.#host.credit();
    const max = Math.min(Math.max(1, Math.floor(credit / this.#count)), credit - this.#reserved);
    if (max > 0) void this.#receive(channel, max, waited_ms);
  }

  async #receive(channel: number, max: number, waited_ms: number): Promise<void> {
    const host = this.#host;
    const { environment, master_wait_ms } = host;
    const index = channel % this.#receives.length;
    const now_ms = environment.monotonic_ms();
    const since_ms = now_ms - waited_ms - (host.isSilent() ? CONFIRMED_WAIT_MS : 0);
    const wait = { since_ms, until_ms: now_ms + WAIT_MS, master_wait_ms, signal: this.#closing.signal };
    // With `is_first`, the master refuses a channel that opens after its worker has given up on it.
    const request = { max, request_id: host.request_ids[channel], is_first: true, is_channel: true, ...host.request };
    this.#busy.set(channel, host.limit());
    this.#reserve(index, max);
    const leases = await this.#lease(index, request, wait).catch(this.#onFailure);
    this.#reserve(index, -max);
    if (leases) this.#accept(channel, leases, max);
    else {
      this.#busy.delete(channel);
      if (leases === null || environment.monotonic_ms() - this.#delivered_ms >= IDLE_MS) this.close();
    }
    this.advance();
  }

  async #lease(index: number, request: Request, wait: SubscribeWait): Promise<Leases | undefined> {
    const { receiver, target, policy } = this.#host;
    const outcome = await receiver.leaseAt(target, index, request, wait);
    if (typeof outcome !== 'string') return outcome;
    // Unless the closing has ended the wait, the master is missing or has no room.
    if (!this.#closing.signal.aborted) policy.suspend();
    this.close();
    return outcome === 'in_doubt' ? this.#retry(() => receiver.cancelAt(target, index, request)) : undefined;
  }

  /** Repeats a call through the outage of one of several partitions, because a failure would stall the others too. */
  async #retry<Result>(call: () => Promise<Result>): Promise<Result> {
    const { environment, signal, target } = this.#host;
    const backoff = new Backoff(RETRY_BACKOFF, () => environment.random() / 2 ** 48);
    for (;;) {
      try {
        return await call();
      } catch (error) {
        if (target.queue.partitions.length === 1 || !hasReason(error, 'unavailable')) throw error;
        if (!signal.aborted) await sleep(environment, Math.ceil(backoff.next()));
        if (signal.aborted) throw error;
      }
    }
  }

  /** Counts a receive that begins, or with a negative `credit` one that ends. */
  #reserve(index: number, credit: number): void {
    this.#reserved += credit;
    this.#receives[index] = (this.#receives[index] ?? 0) + Math.sign(credit);
  }

  #accept(channel: number, leases: Leases, max: number): void {
    const { messages, available } = leases.reply;
    // A message to isolate must be the last delivery. A surplus comes from a late copy of an earlier request.
    if (messages[0]?.isolate || messages.length > max) {
      this.close();
      void this.#release(channel, leases);
      return;
    }
    this.#arrived.set(channel, leases);
    // Only a single receive can take all of the credit to a backlog, and choose the most urgent one.
    if (!this.#host.policy.noteDelivery(messages.length, messages.length === max && available > 0)) this.close();
  }

  #deliver(channel: number, leases: Leases): void {
    const host = this.#host;
    // A worker forgets the limits below the one that a delivery names, so that one must suit all channels.
    const [limit = host.limit()] = this.#busy.values();
    host.request_ids[channel] = nextRequestId(host.request_ids[channel] ?? '');
    this.#busy.delete(channel);
    this.#delivered_ms = host.environment.monotonic_ms();
    host.deliver(leases, limit, channel + 1);
  }

  async #release(channel: number, leases: Leases): Promise<void> {
    // After a failure the channel stays busy. A late release would otherwise end the leases of its next delivery.
    await this.#retry(() => this.#host.receiver.release(leases)).then(
      () => this.#busy.delete(channel),
      this.#host.fail,
    );
    this.advance();
  }

  /** After a clear refusal, an ordinary receive finds a newer queue or the right error. */
  readonly #onFailure = (error: unknown): null => {
    const is_refusal = error instanceof QueueError && !error.outcome_unknown && error.reason !== 'unavailable';
    if (!is_refusal) this.#host.fail(error);
    return null;
  };
}

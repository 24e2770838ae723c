/**
 * Divides a subscription's credit among channels: receives that wait at the same time, at least one at each partition.
 * A new message then finds credit at its master, and is leased in the commit that stores it
 * (docs/internals/delivery.md#channels).
 *
 * Normally each channel reserves an even part of the credit, and waits at its partition. When it gets leases, it delivers
 * them to the worker, and waits again under its next request id. Channels suit only a light load. In any other case they
 * all close, and the subscription continues with single receives, each of which can use the whole credit. A channel
 * has found a *backlog* if its reply is full, and reports that further messages are `available`.
 *
 * The channels together:
 *
 * | State   | Event                                                                             | Next state |
 * |---------|-----------------------------------------------------------------------------------|------------|
 * | open    | A channel finds a backlog, or `ChannelPolicy` finds the rate of messages too high | closing    |
 * |         | For `STALLED_MS`, a partition has no receive or leases wait for the worker        | closing    |
 * |         | A receive ends empty, and nothing has been delivered for `IDLE_MS`                | closing    |
 * |         | A channel gets leases that it must not deliver, or a master refuses or fails it   | closing    |
 * |         | The subscription is interrupted, or calls `close`                                 | closing    |
 * | closing | Every channel is idle, or `CLOSING_MS` have passed                                | closed     |
 *
 * Closing channels cancel their receives and start no new ones. They still deliver what those return, unless the
 * subscription is interrupted. Once they are closed, the subscription has its credit back, so they release any leases
 * that still wait for the worker or arrive later.
 *
 * One channel:
 *
 * | State     | Event                                                            | Next state |
 * |-----------|------------------------------------------------------------------|------------|
 * | idle      | The channels are open, and some credit is not reserved           | receiving  |
 * | receiving | Leases arrive                                                    | arrived    |
 * |           | They include a message to isolate, or exceed the reserved credit | releasing  |
 * |           | The receive ends without messages, is refused, or fails          | idle       |
 * |           | No master has replied, but a call may have leased messages       | searching  |
 * | searching | The master has cancelled the request, and returned its leases    | as above   |
 * |           | The search fails, and `#retry` does not repeat it                | idle       |
 * | arrived   | The worker can take a delivery, which uses up the request id     | idle       |
 * |           | The subscription is interrupted, or the channels are closed      | releasing  |
 * | releasing | The release succeeds. The request id will be used again.         | idle       |
 * |           | `#retry` gives up on the release, which fails the subscription   | stuck      |
 * | stuck     | None: the channel never receives again                           |            |
 */
import { setMaxListeners } from 'node:events';
import { Backoff } from '../../../common/time/backoff.js';
import { type Environment, sleep } from '../../../common/time/environment.js';
import { assert } from '../../../errors.js';
import { hasReason, QueueError } from '../../../protocol/queues/errors.js';
import type { GroupOfQueue } from '../catalog/catalog_client.js';
import type { ChannelCalls } from './channel_calls.js';
import { type ChannelPolicy, OPENING_DELAY_MS } from './channel_policy.js';
import type { Credit, Limit } from './credit.js';
import type { Request } from './leaser.js';
import { CONFIRMED_WAIT_MS } from './receive.js';
import type { Leases } from './received_messages.js';
import type { RequestIds } from './request_ids.js';
import type { SubscribeWait } from './subscriber.js';

/**
 * The duration of one receive. A delivery's `waited_ms` counts from the arrival of a limit, so the worker must remember
 * every limit that it has sent since the oldest receive began. A short wait keeps those few.
 */
const WAIT_MS = 10_000;
/** The channels close after this time without a delivery, because watches cost less. */
const IDLE_MS = 30_000;
/** The channels close once, for this long, a partition has had no receive or leases have waited behind a delivery. */
const STALLED_MS = 20;
/** How long closing channels may keep their credit, so that a partition without a master does not stall the others. */
const CLOSING_MS = 500;
/** The pauses between the attempts to find or release a channel's leases while its partition has no master. */
const RETRY_BACKOFF = { first_ms: 100, longest_ms: 2_000 };

/** What channels need of their subscription. */
export interface ChannelHost {
  readonly environment: Environment;
  readonly calls: ChannelCalls;
  /** Decides when channels open again. `suspend` keeps them closed for some seconds. */
  readonly policy: ChannelPolicy;
  readonly credit: Credit;
  readonly target: GroupOfQueue;
  /** The fields that are the same in all receives. */
  readonly request: Request;
  /** If set, a receive fails once it has found no master for this long. */
  readonly master_wait_ms: number | undefined;
  /** Fires when the subscription is interrupted or has ended. */
  readonly signal: AbortSignal;
  /** Passes leases to the worker. They began after `limit` arrived, and `channel` counts from 1. */
  deliver(leases: Leases, limit: Limit, channel: number): void;
  /** Ends the subscription with an error, after which the worker looks for the leases of all channels. */
  fail(error: unknown): void;
}

interface Channel {
  /** Counts from 1. */
  readonly number: number;
  /** The index of its partition. */
  readonly index: number;
  readonly ids: RequestIds;
  state: 'idle' | 'receiving' | 'searching' | 'arrived' | 'releasing' | 'stuck';
  /** The most messages that its receive may lease. It is above 0 just in the states `receiving` and `searching`. */
  reserved: number;
  /** The subscription's limit when its latest receive began. */
  limit: Limit;
}

/** The leases of a channel in the state `arrived`. */
interface Arrival {
  readonly channel: Channel;
  readonly leases: Leases;
  readonly request_id: string;
}

/** The channels of one subscription, from when they open until they close. */
export class Channels {
  readonly #host: ChannelHost;
  /** They are dealt out to the partitions in turn, so each partition's first channel comes before all spare ones. */
  readonly #channels: readonly Channel[];
  #state: 'open' | 'closing' | 'closed' = 'open';
  /** Cancels the receives when the channels begin to close. */
  readonly #closing = new AbortController();
  /** The leases that wait while an earlier delivery is being written, oldest first. */
  readonly #arrivals: Arrival[] = [];
  /** The time of the last delivery, or else of the opening. */
  #delivered_ms: number;
  /** Cancels the timer for `STALLED_MS` while the channels are open, and then that for `CLOSING_MS`. */
  #cancelTimer: (() => void) | undefined;
  #onClosed: (() => void) | undefined;

  /** `ids` has one entry for each channel. Their number is a multiple of the partitions, and at most the credit. */
  constructor(host: ChannelHost, ids: readonly RequestIds[]) {
    this.#host = host;
    this.#channels = ids.map((own_ids, at) => ({
      number: at + 1,
      index: at % host.target.queue.partitions.length,
      ids: own_ids,
      state: 'idle',
      reserved: 0,
      limit: host.credit.latest,
    }));
    this.#delivered_ms = host.environment.monotonic_ms();
    setMaxListeners(0, this.#closing.signal);
  }

  /** Whether a channel may have leases that are neither delivered nor released. This can outlast `run`. */
  get may_have_leases(): boolean {
    return this.#channels.some(isBusy);
  }

  /** Opens the channels, and resolves once they are closed. */
  run(): Promise<void> {
    return new Promise((resolve) => {
      this.#onClosed = resolve;
      // A master serves the longest wait first, so each channel reports a random one. If workers stood in the same order
      // at every partition, the first ones would get all of a small burst.
      for (const channel of this.#channels) this.#start(channel, this.#host.environment.random() % OPENING_DELAY_MS);
    });
  }

  /** Delivers, releases and receives whatever is due. Call it after each change of the subscription. */
  advance(): void {
    const { signal, credit } = this.#host;
    if (signal.aborted) this.close();
    for (let arrival = this.#arrivals[0]; arrival !== undefined; arrival = this.#arrivals[0]) {
      const is_wanted = !signal.aborted && this.#state !== 'closed';
      if (is_wanted && credit.is_writing) break;
      this.#arrivals.shift();
      if (is_wanted) this.#deliver(arrival);
      else void this.#release(arrival.channel, arrival.leases);
    }
    if (this.#state === 'open') this.#refill();
    else if (!this.may_have_leases) this.#finishClosing();
  }

  /** Begins to take the credit back from the partitions. The caller then calls `advance`. */
  close(): void {
    if (this.#state !== 'open') return;
    this.#state = 'closing';
    this.#closing.abort();
    this.#cancelTimer?.();
    this.#cancelTimer = this.#host.environment.after(CLOSING_MS, () => {
      this.#host.policy.suspend();
      this.#finishClosing();
      this.advance();
    });
  }

  #finishClosing(): void {
    this.#state = 'closed';
    this.#cancelTimer?.();
    this.#onClosed?.();
  }

  /** Starts the receives for which there is credit, and watches for a stall. */
  #refill(): void {
    const { credit, environment, target } = this.#host;
    const partitions = target.queue.partitions.length;
    // During a write, `credit.available` still includes the messages that are being written.
    if (!credit.is_writing) {
      // A partition without a receive comes before the spare channels of the others.
      for (const channel of this.#channels)
        if (channel.number <= partitions && !this.#hasReceiveAt(channel.index)) this.#start(channel);
      for (const channel of this.#channels) this.#start(channel);
    }
    let is_stalled = this.#arrivals.length > 0;
    for (let index = 0; index < partitions; index += 1) is_stalled ||= !this.#hasReceiveAt(index);
    if (is_stalled) {
      this.#cancelTimer ??= environment.after(STALLED_MS, this.#onStalled);
    } else {
      this.#cancelTimer?.();
      this.#cancelTimer = undefined;
    }
  }

  readonly #onStalled = (): void => {
    this.close();
    this.advance();
  };

  #hasReceiveAt(index: number): boolean {
    for (const channel of this.#channels) if (channel.index === index && channel.reserved > 0) return true;
    return false;
  }

  /** Starts a receive if the channel is idle. It gets an even part of the credit, or what the others have left. */
  #start(channel: Channel, waited_ms = 0): void {
    if (channel.state !== 'idle') return;
    const { available } = this.#host.credit;
    let unreserved = available;
    for (const { reserved } of this.#channels) unreserved -= reserved;
    assert(unreserved >= 0, 'channels reserve no more than the credit');
    const even_part = Math.max(1, Math.floor(available / this.#channels.length));
    const max = Math.min(even_part, unreserved);
    if (max > 0) void this.#receive(channel, max, waited_ms);
  }

  /** Takes a channel through the states `receiving` and `searching`. */
  async #receive(channel: Channel, max: number, waited_ms: number): Promise<void> {
    const host = this.#host;
    const { environment, credit, master_wait_ms } = host;
    const now_ms = environment.monotonic_ms();
    // The earlier start makes the master ask for a confirmation from a worker that may have vanished.
    const since_ms = now_ms - waited_ms - (credit.is_silent ? CONFIRMED_WAIT_MS : 0);
    const wait = { since_ms, until_ms: now_ms + WAIT_MS, master_wait_ms, signal: this.#closing.signal };
    const request_id = channel.ids.next;
    // With `is_first`, the master leases nothing if the worker's cancellation of this id has overtaken the call.
    const request = { max, request_id, is_first: true, is_channel: true, ...host.request };
    channel.state = 'receiving';
    channel.limit = credit.latest;
    channel.reserved = max;
    const leases = await this.#lease(channel, request, wait).catch(this.#onFailure);
    channel.reserved = 0;
    if (leases === undefined || leases === 'failed') {
      channel.state = 'idle';
      if (leases === 'failed' || environment.monotonic_ms() - this.#delivered_ms >= IDLE_MS) this.close();
    } else {
      this.#accept({ channel, leases, request_id }, max);
    }
    this.advance();
  }

  async #lease(channel: Channel, request: Request, wait: SubscribeWait): Promise<Leases | undefined> {
    const { calls, target, policy } = this.#host;
    const outcome = await calls.lease(target, channel.index, request, wait);
    if (outcome !== 'refused' && outcome !== 'in_doubt') return outcome;
    // Unless the closing has ended the wait, the master is missing or has no room.
    if (this.#state === 'open') policy.suspend();
    this.close();
    if (outcome === 'refused') return undefined;
    channel.state = 'searching';
    return this.#retry(() => calls.cancel(target, channel.index, request));
  }

  /**
   * A clear refusal only closes the channels, because a single receive then finds a newer queue or the right error. Any
   * other error fails the subscription.
   */
  readonly #onFailure = (error: unknown): 'failed' => {
    const is_refusal = error instanceof QueueError && !error.outcome_unknown && error.reason !== 'unavailable';
    if (!is_refusal) this.#host.fail(error);
    return 'failed';
  };

  /** Queues the leases of a receive of up to `max` messages for delivery, or releases them. */
  #accept(arrival: Arrival, max: number): void {
    const { channel, leases } = arrival;
    const { messages, available } = leases.reply;
    // A worker runs a message to isolate alone, so it must be the last delivery, which only a single receive can make.
    // More than `max` messages come from a late copy of an earlier request.
    if (messages[0]?.isolate || messages.length > max) {
      this.close();
      void this.#release(channel, leases);
      return;
    }
    channel.state = 'arrived';
    this.#arrivals.push(arrival);
    // Only a single receive can take all of the credit to a backlog, and choose the most urgent one.
    const has_backlog = messages.length === max && available > 0;
    if (!this.#host.policy.noteDelivery(messages.length, has_backlog)) this.close();
  }

  #deliver({ channel, leases, request_id }: Arrival): void {
    assert(channel.state === 'arrived', 'a channel starts no receive before its leases are delivered');
    // A worker forgets the limits below the one that a delivery names, so it names the oldest that a channel still needs.
    let oldest = channel.limit;
    for (const other of this.#channels) if (isBusy(other) && other.limit.limit < oldest.limit) oldest = other.limit;
    channel.ids.advance(request_id);
    channel.state = 'idle';
    this.#delivered_ms = this.#host.environment.monotonic_ms();
    this.#host.deliver(leases, oldest, channel.number);
  }

  async #release(channel: Channel, leases: Leases): Promise<void> {
    channel.state = 'releasing';
    await this.#retry(() => this.#host.calls.release(leases)).then(
      () => {
        channel.state = 'idle';
      },
      (error: unknown) => {
        // The next receive would repeat the request id, and get these same leases. The release may still take effect,
        // and would then end them after their delivery.
        channel.state = 'stuck';
        this.#host.fail(error);
      },
    );
    this.advance();
  }

  /**
   * Repeats a call while its partition is unavailable, until the subscription ends. Failing the subscription would stall
   * the other partitions too. If there are no others, it throws the first error without a retry.
   */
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
}

function isBusy({ state }: Channel): boolean {
  return state !== 'idle';
}

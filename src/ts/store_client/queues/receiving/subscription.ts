import { channelRequestIds } from '../../../common/stream/stream_channels.js';
import { nextRequestId } from '../../../common/stream/stream_versions.js';
import { PhxError } from '../../../errors.js';
import type { LeaseResponse, QueueTarget } from '../../../protocol/messages.js';
import { QueueError } from '../../../protocol/queues/errors.js';
import { BATCH_MESSAGES_MAX } from '../../../protocol/queues/limits.js';
import { DEFAULT_GROUP } from '../../../protocol/queues/settings.js';
import { isWrongReplica } from '../../../rpc/client/master_client.js';
import type { CatalogClient, GroupOfQueue } from '../catalog/catalog_client.js';
import type { QueueConnection } from '../connection/connection.js';
import { LostDeliveriesError, type MasterSubscription, type OwnStore, PRESENT_MS } from '../connection/direct_calls.js';
import { ChannelPolicy, channelCount } from './channel_policy.js';
import { type ChannelHost, Channels, type Limit } from './channels.js';
import type { Leases, ReceiveOptions, Receiver } from './receiver.js';

/** Each receive at another node waits this long. */
const RELAY_WAIT_MS = 30_000;
/** A subscription fails after this long without a master. Its node may be cut off, although it answers pings. */
const MASTER_WAIT_MS = 5_000;
/** A longer request id leaves no room for the numbers of a channel and its deliveries. */
const CHANNEL_ID_BYTES_MAX = 200;

/** Options of a subscription. `max` is its first limit. */
export interface SubscriptionOptions
  extends Pick<ReceiveOptions, 'max' | 'per_key' | 'lease_ms' | 'worker' | 'joins_partitions' | 'stable_keys'> {
  /** @default 'default' */
  readonly group?: string | undefined;
  /** The id of the first delivery, and whether an earlier request may have had it. See `ReceiveOptions`. */
  readonly request_id?: string | undefined;
  readonly repeated?: boolean | undefined;
  /**
   * Takes each delivery but the last, and must not throw. The next one follows only after `resume`.
   * @default the first delivery is the last
   */
  readonly onDelivery?: ((delivery: Delivery) => void) | undefined;
  /**
   * Returns the master of a partition if it runs on this thread.
   * @default the client's own store
   */
  readonly ownMaster?: (target: QueueTarget) => Pick<OwnStore, 'subscribe'> | undefined;
}

/** The parts of a client that its subscriptions use. */
export interface SubscriptionClient {
  readonly connection: QueueConnection;
  readonly catalog: CatalogClient;
  readonly receiver: Receiver;
}

/** The leases that a subscription has got at once. */
export interface Delivery extends Omit<Leases, 'since_ms'> {
  /** The leases began at least `waited_ms` after this limit arrived. */
  readonly limit: number;
  readonly waited_ms: number;
  /** Offers the worker this many channels. See `Subscription.acceptChannels`. */
  readonly channels?: number | undefined;
  /** The channel whose next request id the leases have, from 1. The last delivery never has one. */
  readonly channel?: number | undefined;
}

/**
 * Leases messages until a worker has as many as its limit says, and continues when the limit rises. If this node leads
 * the queue's only partition, the master keeps the credit. Otherwise it stays here, and each delivery is a receive.
 * Several of those wait at once if the worker has accepted channels.
 */
export class Subscription {
  readonly #connection: QueueConnection;
  readonly #catalog: CatalogClient;
  readonly #receiver: Receiver;
  readonly #queue: string;
  readonly #group: string;
  readonly #options: SubscriptionOptions;
  /** A repeated subscription looks for the leases of lost deliveries. That is slow, so it ends at its first limit. */
  readonly #is_repeated: boolean;
  readonly #interruption = new AbortController();
  /** The id of the next delivery, and whether an earlier request may have leases under it. */
  #request_id: string;
  #is_in_doubt: boolean;
  /** Whether this node's master has failed during a lease, and no later master has said what became of it. */
  #may_have_leases = false;
  /** Whether the subscription has already waited at a master, or got messages. */
  #has_waited = false;
  #limit: number;
  #delivered = 0;
  /** When the limit arrived, and when it last rose, by the monotonic clock. */
  #limit_ms: number;
  #raised_ms = Number.NEGATIVE_INFINITY;
  /** Whether a delivery awaits `resume`. */
  #is_paused = false;
  /** The subscription at this node's master, and the number of messages that were delivered before it. */
  #own: { readonly subscription: MasterSubscription; readonly offset: number } | undefined;
  #wake: () => void = ignore;
  readonly #policy: ChannelPolicy;
  /** The number of channels that the worker was offered, and once it has accepted them, their next request ids. */
  #offered: number | undefined;
  #channel_ids: string[] | undefined;
  /** The channels that were opened last, and the error with which they have ended the subscription. */
  #channels: Channels | undefined;
  #failure: { readonly error: unknown } | undefined;

  constructor({ connection, catalog, receiver }: SubscriptionClient, queue: string, options: SubscriptionOptions) {
    this.#connection = connection;
    this.#catalog = catalog;
    this.#receiver = receiver;
    this.#queue = queue;
    this.#group = options.group ?? DEFAULT_GROUP;
    this.#options = options;
    this.#is_repeated = options.request_id !== undefined && options.repeated !== false;
    this.#is_in_doubt = this.#is_repeated;
    this.#request_id = options.request_id || receiver.newRequestId();
    this.#policy = new ChannelPolicy(connection.environment);
    this.#limit = options.max ?? 1;
    this.#limit_ms = connection.environment.monotonic_ms();
  }

  /** Whether the subscription may lease messages now. */
  get is_waiting(): boolean {
    return !this.#is_paused && this.#limit > this.#delivered;
  }

  /** Takes the number of messages that the subscription may deliver in all. A lower one than before changes nothing. */
  raise(limit: number): void {
    if (limit <= this.#limit || this.#is_repeated) return;
    this.#limit = limit;
    this.#raised_ms = this.#connection.environment.monotonic_ms();
    this.#limit_ms = this.#raised_ms;
    this.#own?.subscription.raise(limit - this.#own.offset);
    this.#wake();
  }

  /** Takes the worker's promise to release the lost deliveries of the offered channels. Any other count is ignored. */
  acceptChannels(count: number): void {
    if (count === this.#offered) this.#channel_ids ??= channelRequestIds(this.#options.request_id ?? '', count);
  }

  /** Reports that a delivery has left with this many messages. A worker that does not read gets no further leases. */
  resume(count: number): void {
    this.#delivered += count;
    this.#is_paused = false;
    this.#own?.subscription.resume(count);
    this.#wake();
  }

  /** Makes `run` end soon. */
  interrupt(): void {
    this.#interruption.abort();
    this.#own?.subscription.cancel();
    if (this.#is_paused) this.#own?.subscription.resume(0);
    this.#wake();
  }

  /** Delivers messages, and resolves to the last delivery, if there is one. Rejects as a receive does. */
  async run(): Promise<Delivery | undefined> {
    const last = await this.#deliverAll().finally(() => this.#channels && this.#interruption.abort());
    // A worker searches its channels after a last delivery too.
    if (last !== undefined) return last;
    if (this.#failure !== undefined) throw this.#failure.error;
    // An empty last reply would keep the worker from looking for those leases, and their expiry would count an attempt.
    if (!this.#may_have_leases && !this.#channels?.may_have_leases) return undefined;
    throw new LostDeliveriesError();
  }

  async #deliverAll(): Promise<Delivery | undefined> {
    const { signal } = this.#interruption;
    // After a failure at this node's master, a receive finds the next master, a newer queue, or the right error.
    for (let has_failed = false; ; ) {
      while (!signal.aborted && !this.is_waiting) await this.#nextChange();
      const target = signal.aborted ? undefined : await this.#findGroup();
      if (target === undefined || signal.aborted) return undefined;
      const own: Pick<OwnStore, 'subscribe'> | undefined = has_failed ? undefined : this.#ownMaster(target);
      const last = await (own === undefined ? this.#relay(target) : this.#subscribe(own, target));
      if (last !== undefined || signal.aborted) return last;
      has_failed = own !== undefined;
      this.#has_waited = true;
    }
  }

  get #credit(): number {
    return Math.min(this.#limit - this.#delivered, BATCH_MESSAGES_MAX);
  }

  /** A worker that has been silent must confirm even a lease that comes at once. */
  get #is_silent(): boolean {
    return this.#has_waited && !this.#wasPresent(this.#connection.environment.monotonic_ms());
  }

  /** Returns the master of the queue's only partition, if it runs on this thread. */
  #ownMaster(target: GroupOfQueue): Pick<OwnStore, 'subscribe'> | undefined {
    // A pub may gain partitions.
    if (target.queue.partitions.length !== 1 || target.queue.pub_id !== 0) return undefined;
    const { ownMaster = (address) => this.#connection.ownMaster(address) } = this.#options;
    return ownMaster(this.#connection.targetOf({ index: 0, ...target }));
  }

  #findGroup(): Promise<GroupOfQueue | undefined> {
    const options = { signal: this.#interruption.signal };
    return this.#catalog.withGroup(this.#queue, this.#group, options, async (found) => found).catch(noneIfAborted);
  }

  #nextChange(): Promise<void> {
    return new Promise((resolve) => {
      this.#wake = resolve;
    });
  }

  /** Resolves once the master's subscription has ended, to the last delivery if that has ended it. */
  #subscribe(own: Pick<OwnStore, 'subscribe'>, target: GroupOfQueue): Promise<Delivery | undefined> {
    const { per_key = 1, lease_ms, worker, stable_keys } = this.#options;
    const [offset, max] = [this.#delivered, this.#credit];
    const waited_ms = Number(this.#is_silent);
    const request_id = this.#request_id;
    const request = {
      target: this.#connection.targetOf({ index: 0, ...target }),
      max,
      per_key,
      lease_ms,
      request_id,
      waited_ms,
      worker: worker?.name,
      confirms: true,
      stable_keys,
    };
    const first_limit = this.#limit;
    // The master measures the wait under this limit only from now on.
    const earlier_ms = Math.floor(this.#connection.environment.monotonic_ms() - this.#limit_ms);
    const receives = this.#receiver.countWorker(target, worker);
    this.#wake = ignore;
    return new Promise<Delivery | undefined>((resolve, reject) => {
      const onDelivery = (reply: LeaseResponse, own_limit: number): void => {
        const confirm = subscription && reply.needs_confirmation ? confirmation(subscription, reply) : undefined;
        const limit = Math.max(first_limit, own_limit + offset);
        const waited_ms = reply.waited_ms + (limit === first_limit ? earlier_ms : 0);
        const last = this.#take({ target, index: 0, reply, confirm, limit, waited_ms });
        if (last === undefined) return;
        resolve(last);
        subscription?.cancel();
        subscription?.resume(0);
      };
      const onEnd = (failure: QueueError | number | undefined): void => {
        this.#own = undefined;
        if (failure instanceof LostDeliveriesError) reject(failure);
        if (failure !== undefined) {
          this.#is_in_doubt = true;
          // A cancellation waits only for a lease that is in progress.
          this.#may_have_leases = this.#interruption.signal.aborted || isOutcomeUnknown(failure);
        }
        resolve(undefined);
      };
      const subscription = own.subscribe(request, { onDelivery, onEnd });
      if (subscription === undefined) return resolve(undefined);
      this.#own = { subscription, offset };
      subscription.start();
      if (this.#limit - offset > max) subscription.raise(this.#limit - offset);
    }).finally(() => {
      if (receives !== undefined) receives.active -= 1;
    });
  }

  /** Runs the channels if they are due, and otherwise one receive. */
  #relay(target: GroupOfQueue): Promise<Delivery | undefined> {
    const { delay_ms } = this.#policy;
    // A receive at the only partition needs just one commit too, so the channels can wait for its delivery.
    const wait_ms = target.queue.partitions.length === 1 ? RELAY_WAIT_MS : Math.min(delay_ms, RELAY_WAIT_MS);
    if (delay_ms > 0) return this.#receive(wait_ms);
    this.#policy.reset();
    const ids = this.#channel_ids ?? [];
    const count = channelCount(target.queue, Math.min(this.#credit, ids.length));
    const may_open = count > 0 && !this.#is_in_doubt && !this.#channels?.may_have_leases;
    if (may_open && this.#receiver.admitChannels(target)) return this.#runChannels(target, ids, count);
    if (may_open) this.#policy.suspend();
    return this.#receive(RELAY_WAIT_MS);
  }

  async #runChannels(target: GroupOfQueue, request_ids: string[], count: number): Promise<undefined> {
    const { lease_ms, worker, stable_keys } = this.#options;
    const subscription_id = this.#receiver.newRequestId();
    const host: ChannelHost = {
      environment: this.#connection.environment,
      receiver: this.#receiver,
      policy: this.#policy,
      target,
      request: { per_key: 1, lease_ms, worker: worker?.name, confirms: true, subscription_id, stable_keys },
      request_ids,
      master_wait_ms: target.queue.partitions.length === 1 ? MASTER_WAIT_MS : undefined,
      signal: this.#interruption.signal,
      limit: () => ({ limit: this.#limit, at_ms: this.#limit_ms }),
      credit: () => this.#credit,
      isPaused: () => this.#is_paused,
      isSilent: () => this.#is_silent,
      deliver: (leases, limit, channel) => {
        if (this.#ownMaster(target) !== undefined) channels.close();
        this.#is_paused = true;
        this.#options.onDelivery?.(this.#toDelivery(leases, limit, { channel }));
      },
      fail: (error) => {
        this.#failure ??= { error };
        this.interrupt();
      },
    };
    const channels = new Channels(host, count);
    const advance = (): void => channels.advance();
    const receives = this.#receiver.countWorker(target, worker);
    this.#channels = channels;
    this.#wake = advance;
    await channels.run();
    this.#receiver.noteClosedChannels(target);
    this.#wake = ignore;
    this.#policy.reset();
    if (receives !== undefined) receives.active -= 1;
    return undefined;
  }

  async #receive(wait_ms: number): Promise<Delivery | undefined> {
    const { per_key, lease_ms, worker, joins_partitions, stable_keys } = this.#options;
    const limit = { limit: this.#limit, at_ms: this.#limit_ms };
    // biome-ignore format: the fields share lines.
    const options = {
      group: this.#group, max: this.#credit, per_key, lease_ms, worker, request_id: this.#request_id,
      repeated: this.#is_in_doubt, wait_ms, master_wait_ms: MASTER_WAIT_MS,
      has_waited: this.#is_silent, signal: this.#interruption.signal, joins_partitions,
      asks_at_end: wait_ms === RELAY_WAIT_MS, stable_keys,
    };
    const leases = await this.#receiver.lease(this.#queue, options).catch(noneIfAborted);
    this.#is_in_doubt = this.#is_repeated;
    this.#may_have_leases &&= leases === undefined && this.#interruption.signal.aborted;
    if (leases === undefined) return undefined;
    const channels = this.#offerChannels(leases.target);
    if (channels !== undefined || this.#channel_ids !== undefined) {
      const { messages, available } = leases.reply;
      const has_backlog = messages.length >= (available > 0 ? options.max : this.#credit);
      this.#policy.noteDelivery(messages.length, has_backlog);
    }
    return this.#take(this.#toDelivery(leases, limit, { channels }));
  }

  /** Returns the number of channels to offer with a delivery. A subscription makes at most one offer. */
  #offerChannels({ queue }: GroupOfQueue): number | undefined {
    const { request_id, per_key = 1, onDelivery } = this.#options;
    if (this.#offered !== undefined || this.#is_repeated || onDelivery === undefined) return undefined;
    // A part of the credit would cut a key's run of messages short.
    if (per_key > 1 || !request_id || Buffer.byteLength(request_id) > CHANNEL_ID_BYTES_MAX) return undefined;
    this.#offered = channelCount(queue, this.#credit) || undefined;
    // The stores' answers then arrive before the channels are due.
    if (this.#offered !== undefined) this.#receiver.checkChannelSupport(queue);
    return this.#offered;
  }

  #toDelivery(
    leases: Leases,
    { limit, at_ms }: Limit,
    { channel, channels }: Pick<Delivery, 'channel' | 'channels'>,
  ): Delivery {
    const { target, index, indexes, reply, since_ms } = leases;
    const is_present = this.#wasPresent(since_ms);
    if (is_present) leases.confirm?.();
    const confirm = is_present ? undefined : leases.confirm;
    const waited_ms = Math.max(0, Math.floor(since_ms - at_ms));
    return { target, index, indexes, reply, confirm, limit, waited_ms, channel, channels };
  }

  /** Passes a delivery on, or returns it if it is the last. */
  #take(delivery: Delivery): Delivery | undefined {
    const { onDelivery } = this.#options;
    const { messages } = delivery.reply;
    // A lost delivery may exceed a resumed subscription's credit. The rest is not released: another stream may have it.
    if (messages.length > this.#credit) messages.length = this.#credit;
    // A worker pauses for a message to isolate, so it could start no further one.
    const is_last = messages[0]?.isolate || (this.#is_repeated && this.#delivered + messages.length >= this.#limit);
    if (is_last || onDelivery === undefined || this.#interruption.signal.aborted) return delivery;
    this.#request_id = nextRequestId(this.#request_id);
    this.#is_paused = true;
    onDelivery(delivery);
    return undefined;
  }

  #wasPresent(at_ms: number): boolean {
    return at_ms - this.#raised_ms < PRESENT_MS;
  }
}

/** The result keeps only the numbers of the leases in memory, because a slow client may confirm them late. */
function confirmation(subscription: MasterSubscription, { messages }: LeaseResponse): () => void {
  const leases = messages.map(({ lease }) => lease);
  return () => subscription.confirm(leases);
}

function isOutcomeUnknown(failure: QueueError | number): boolean {
  return failure instanceof QueueError ? failure.outcome_unknown : !isWrongReplica(failure);
}

/** A receive is aborted if its client hangs up or its gateway closes. It then holds no lease. */
export function noneIfAborted(error: unknown): undefined {
  if (error instanceof PhxError && error.code === 'ABORTED') return undefined;
  throw error;
}

function ignore(): void {}

/**
 * The gateway's side of a stream's subscription. It leases messages for one worker for as long as the worker has credit,
 * and passes them on one delivery at a time, each under the next request id.
 *
 * Normally the queue has one partition, and the SDK has connected to its leader. The subscription then stays at the
 * master on this thread, which keeps the credit (local_subscription.ts). Otherwise the credit stays here, and each
 * delivery takes one receive (receive.ts). Under a light load, several receives wait at once as channels (channels.ts).
 *
 * | State           | Event                                                              | Next state      |
 * |-----------------|--------------------------------------------------------------------|-----------------|
 * | idle            | There is credit, the last delivery has been written, and           |                 |
 * |                 | - this node leads the only partition, and the queue is not a pub's | at_local_master |
 * |                 | - or else the worker has accepted channels, and they may open (4)  | in_channels     |
 * |                 | - or else                                                          | receiving       |
 * | at_local_master | The master refuses or ends it, for example at a failover           | idle (1)        |
 * | in_channels     | The channels have closed                                           | idle            |
 * | receiving       | The receive delivers, or its wait ends                             | idle            |
 * | any             | The last delivery (2), a failure, or `interrupt` (3)               | ended           |
 *
 * (1) The next round skips the local master. A receive finds the next master, a newer queue, or the right error.
 * (2) A delivery is the last if it has a message to isolate, if it fills the limit of a repeated subscription, if it
 *     follows `interrupt`, or if the caller has passed no `onDelivery`. `run` returns it.
 * (3) The subscription first awaits its calls in progress, because they may have leased messages.
 * (4) `ChannelPolicy` agrees, the credit suffices, the stores support channels, the gateway has room for them, and
 *     neither the next request id nor an earlier channel may still have leases.
 *
 * A worker whose stream has broken subscribes again with the first request id that it has not seen. Such a *repeated*
 * subscription returns the leases of the lost deliveries. It looks for leases before each receive, which is slow, so it
 * should end soon: it ignores any higher limit, gets no channels, and ends at its first limit.
 *
 * Another request may cancel the subscription's current request id (`ReceiveOptions.cancel`). Unlike `interrupt`, that
 * ends only the call or the local subscription that waits. The subscription continues under the same id, because a
 * busy worker cancels ids while its stream is still in use (docs/internals/clients.md#the-lease-thread).
 */
import type { QueueTarget } from '../../../protocol/messages.js';
import { QueueError } from '../../../protocol/queues/errors.js';
import { DEFAULT_GROUP } from '../../../protocol/queues/settings.js';
import { isWrongReplica } from '../../../rpc/client/master_client.js';
import type { CatalogClient, GroupOfQueue } from '../catalog/catalog_client.js';
import type { QueueConnection } from '../connection/connection.js';
import { LostDeliveriesError } from '../connection/direct_calls.js';
import { ChannelOffer } from './channel_offer.js';
import { ChannelPolicy, channelCount } from './channel_policy.js';
import { type ChannelHost, Channels } from './channels.js';
import { Credit, type Limit } from './credit.js';
import { type LocalMaster, LocalSubscription } from './local_subscription.js';
import { noneIfAborted } from './receive.js';
import type { ReceiveOptions } from './receive_options.js';
import type { Delivery, Leases } from './received_messages.js';
import type { Receiver } from './receiver.js';
import { RequestIds } from './request_ids.js';

/** The longest wait of one receive. The subscription then begins another one. */
const RECEIVE_WAIT_MS = 30_000;
/**
 * A subscription to a queue with one partition fails after this long without a master, so that its worker tries another
 * node. This one may be cut off, although it answers pings.
 */
const MASTER_WAIT_MS = 5_000;

/** Options of a subscription. `max` is its first limit. */
export interface SubscriptionOptions
  extends Pick<
    ReceiveOptions,
    'max' | 'per_key' | 'lease_ms' | 'worker' | 'joins_partitions' | 'may_be_old' | 'checkQueue'
  > {
  /** @default 'default' */
  readonly group?: string | undefined;
  /** The id of the first delivery. */
  readonly request_id?: string | undefined;
  /**
   * Whether an earlier request may have had that id, which makes this a repeated subscription.
   * @default true if there is a `request_id`
   */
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
  readonly localMaster?: (target: QueueTarget) => LocalMaster | undefined;
}

/** The parts of a client that its subscriptions use. */
export interface SubscriptionClient {
  readonly connection: QueueConnection;
  readonly catalog: CatalogClient;
  readonly receiver: Receiver;
}

type State =
  /** `wake` is set while the subscription waits for credit or for `resume`. */
  | { readonly name: 'idle'; readonly wake?: () => void }
  | { readonly name: 'at_local_master'; readonly local: LocalSubscription }
  | { readonly name: 'in_channels'; readonly channels: Channels }
  | { readonly name: 'receiving' | 'ended' };

const IDLE: State = { name: 'idle' };
const RECEIVING: State = { name: 'receiving' };

/**
 * What is known about the request id of the next delivery. A receive that is not interrupted resets it to `unused`, or
 * to `maybe_used` in a repeated subscription.
 */
type NextId =
  /** The id has no leases. */
  | 'unused'
  /** An earlier request may have had the id, so a receive must look for its leases before channels may open. */
  | 'maybe_used'
  /** Like `maybe_used`, but the local master has failed during a lease, so `run` must not end as if it had none. */
  | 'maybe_leased';

/** One worker's subscription to one lease group. The caller runs it once, and reports what the worker does. */
export class Subscription {
  readonly #connection: QueueConnection;
  readonly #catalog: CatalogClient;
  readonly #receiver: Receiver;
  readonly #queue: string;
  readonly #group: string;
  readonly #options: SubscriptionOptions;
  readonly #is_repeated: boolean;
  readonly #credit: Credit;
  readonly #ids: RequestIds;
  readonly #offer: ChannelOffer;
  readonly #policy: ChannelPolicy;
  readonly #interruption = new AbortController();
  #state = IDLE;
  #next_id: NextId;
  /** The channels that were opened last. After they have closed, they may still be searching for or releasing leases. */
  #last_channels: Channels | undefined;
  /** The error with which channels have ended the subscription. */
  #failure: { readonly error: unknown } | undefined;

  constructor({ connection, catalog, receiver }: SubscriptionClient, queue: string, options: SubscriptionOptions) {
    const { request_id, per_key = 1 } = options;
    this.#connection = connection;
    this.#catalog = catalog;
    this.#receiver = receiver;
    this.#queue = queue;
    this.#group = options.group ?? DEFAULT_GROUP;
    this.#options = options;
    this.#is_repeated = request_id !== undefined && options.repeated !== false;
    this.#next_id = this.#is_repeated ? 'maybe_used' : 'unused';
    this.#credit = new Credit(connection.environment, options.max ?? 1);
    this.#ids = new RequestIds(request_id || receiver.newRequestId());
    // A channel has only a part of the credit, which would cut a key's run of messages short.
    const allows_channels = per_key <= 1 && !this.#is_repeated && options.onDelivery !== undefined;
    this.#offer = new ChannelOffer(allows_channels ? request_id : undefined);
    this.#policy = new ChannelPolicy(connection.environment);
  }

  /** Whether the subscription may lease messages now. */
  get is_waiting(): boolean {
    return !this.#credit.is_writing && this.#credit.available > 0;
  }

  /** Takes a new limit. It changes nothing if it is not higher, or if this is a repeated subscription. */
  raise(limit: number): void {
    if (this.#is_repeated || !this.#credit.raise(limit)) return;
    if (this.#state.name === 'at_local_master') this.#state.local.raise();
    else this.#wake();
  }

  /** Takes the worker's promise to release the lost deliveries of the offered channels. Any other count is ignored. */
  acceptChannels(count: number): void {
    this.#offer.accept(count);
  }

  /** Reports that a delivery has left with this many messages. A worker that does not read gets no further leases. */
  resume(count: number): void {
    this.#credit.endDelivery(count);
    if (this.#state.name === 'at_local_master') this.#state.local.resume(count);
    else this.#wake();
  }

  /** Makes `run` end soon. */
  interrupt(): void {
    this.#interruption.abort();
    if (this.#state.name === 'at_local_master') this.#state.local.cancel();
    else this.#wake();
  }

  /**
   * Delivers messages, and resolves to the last delivery. Resolves to undefined if it is interrupted and has left no
   * lease behind. If it may have, it rejects with LostDeliveriesError. It also rejects whenever a receive does.
   */
  async run(): Promise<Delivery | undefined> {
    const last = await this.#deliverAll().finally(() => this.#end());
    // After a last delivery, the worker searches the request ids of its channels for lost leases anyway.
    if (last !== undefined) return last;
    if (this.#failure !== undefined) throw this.#failure.error;
    // After an empty last reply, the worker would not look for leases, and their expiry would count an attempt.
    if (this.#next_id === 'maybe_leased' || this.#last_channels?.may_have_leases) throw new LostDeliveriesError();
    return undefined;
  }

  /** Each round of the loop leaves the state `idle` once, and returns to it. */
  async #deliverAll(): Promise<Delivery | undefined> {
    const { signal } = this.#interruption;
    let was_at_local_master = false;
    for (;;) {
      while (!signal.aborted && !this.is_waiting) await this.#nextChange();
      const target = signal.aborted ? undefined : await this.#findGroup();
      if (target === undefined || signal.aborted) return undefined;
      this.#options.checkQueue?.(target.queue);
      const master: LocalMaster | undefined = was_at_local_master ? undefined : this.#localMaster(target);
      const last = await (master === undefined ? this.#relay(target) : this.#subscribeAt(master, target));
      if (last !== undefined || signal.aborted) return last;
      this.#state = IDLE;
      was_at_local_master = master !== undefined;
      this.#credit.noteWait();
    }
  }

  #end(): void {
    this.#state = { name: 'ended' };
    // Closed channels retry their searches and releases until this signal fires.
    if (this.#last_channels !== undefined) this.#interruption.abort();
  }

  #nextChange(): Promise<void> {
    return new Promise((wake) => {
      this.#state = { name: 'idle', wake };
    });
  }

  /** Acts on a change of the credit or an interruption. A receive in progress keeps the credit with which it began. */
  #wake(): void {
    if (this.#state.name === 'idle') this.#state.wake?.();
    else if (this.#state.name === 'in_channels') this.#state.channels.advance();
  }

  #findGroup(): Promise<GroupOfQueue | undefined> {
    const options = { signal: this.#interruption.signal };
    return this.#catalog.withGroup(this.#queue, this.#group, options, async (found) => found).catch(noneIfAborted);
  }

  /** Returns the master of the queue's only partition, if it runs on this thread. */
  #localMaster(target: GroupOfQueue): LocalMaster | undefined {
    // A pub may gain partitions.
    if (target.queue.partitions.length !== 1 || target.queue.pub_id !== 0) return undefined;
    const { localMaster = (address) => this.#connection.localMaster(address) } = this.#options;
    return localMaster(this.#connection.targetOf({ index: 0, ...target }));
  }

  /** The state `at_local_master`. */
  #subscribeAt(master: LocalMaster, target: GroupOfQueue): Promise<Delivery | undefined> {
    const { per_key = 1, lease_ms, worker, may_be_old } = this.#options;
    const request = {
      target: this.#connection.targetOf({ index: 0, ...target }),
      max: this.#credit.available,
      per_key,
      lease_ms,
      request_id: this.#ids.next,
      // Any wait makes the master ask for a confirmation.
      waited_ms: this.#credit.is_silent ? 1 : 0,
      worker: worker?.name,
      confirms: true,
      stable_keys: !may_be_old,
    };
    const local = new LocalSubscription({
      environment: this.#connection.environment,
      credit: this.#credit,
      target,
      // The master advances its own copy of the request id in the same way.
      take: (delivery) => this.#take(delivery, this.#ids.next),
      onFailure: (failure) => {
        // An interrupted local subscription waits only for a lease that is in progress, so that lease is what has failed.
        const may_have_leased = this.#interruption.signal.aborted || isOutcomeUnknown(failure);
        this.#next_id = may_have_leased ? 'maybe_leased' : 'maybe_used';
      },
    });
    const receives = this.#receiver.countWorker(target, worker);
    this.#state = { name: 'at_local_master', local };
    return local.run(master, request).finally(() => {
      if (receives !== undefined) receives.active -= 1;
    });
  }

  /** Runs the channels if they are due, and otherwise one receive. */
  #relay(target: GroupOfQueue): Promise<Delivery | undefined> {
    const { delay_ms } = this.#policy;
    if (delay_ms > 0) {
      // With several partitions, the receive ends when the channels are due. With one, a waiting receive delivers as
      // fast as a channel, so it keeps its full wait.
      const has_one_partition = target.queue.partitions.length === 1;
      return this.#receive(has_one_partition ? RECEIVE_WAIT_MS : Math.min(delay_ms, RECEIVE_WAIT_MS));
    }
    this.#policy.reset();
    const ids = this.#offer.accepted_ids ?? [];
    const count = channelCount(target.queue, Math.min(this.#credit.available, ids.length));
    if (count > 0 && this.#next_id === 'unused' && !this.#last_channels?.may_have_leases) {
      if (this.#receiver.channel_calls.admit(target)) return this.#runChannels(target, ids.slice(0, count));
      this.#policy.suspend();
    }
    return this.#receive(RECEIVE_WAIT_MS);
  }

  /** The state `in_channels`. Channels never make the last delivery. */
  async #runChannels(target: GroupOfQueue, ids: readonly RequestIds[]): Promise<undefined> {
    const { lease_ms, worker, may_be_old } = this.#options;
    const subscription_id = this.#receiver.newRequestId();
    const host: ChannelHost = {
      environment: this.#connection.environment,
      calls: this.#receiver.channel_calls,
      policy: this.#policy,
      credit: this.#credit,
      target,
      request: {
        per_key: 1,
        lease_ms,
        worker: worker?.name,
        confirms: true,
        subscription_id,
        stable_keys: !may_be_old,
      },
      master_wait_ms: target.queue.partitions.length === 1 ? MASTER_WAIT_MS : undefined,
      signal: this.#interruption.signal,
      deliver: (leases, limit, channel) => {
        // Once this node has become the leader, a local subscription is cheaper.
        if (this.#localMaster(target) !== undefined) channels.close();
        this.#passOn(this.#toDelivery(leases, limit, { channel }));
      },
      fail: (error) => {
        this.#failure ??= { error };
        this.interrupt();
      },
    };
    const channels = new Channels(host, ids);
    const receives = this.#receiver.countWorker(target, worker);
    this.#last_channels = channels;
    this.#state = { name: 'in_channels', channels };
    await channels.run();
    this.#receiver.channel_calls.noteClosed(target);
    this.#policy.reset();
    if (receives !== undefined) receives.active -= 1;
    return undefined;
  }

  /** The state `receiving`. */
  async #receive(wait_ms: number): Promise<Delivery | undefined> {
    const { per_key, lease_ms, worker, joins_partitions, may_be_old, checkQueue } = this.#options;
    const { signal } = this.#interruption;
    const limit = this.#credit.latest;
    const options = {
      group: this.#group,
      max: this.#credit.available,
      per_key,
      lease_ms,
      worker,
      request_id: this.#ids.next,
      repeated: this.#next_id !== 'unused',
      wait_ms,
      master_wait_ms: MASTER_WAIT_MS,
      has_waited: this.#credit.is_silent,
      signal,
      joins_partitions,
      // A shorter wait ends because the channels are due, and they ask every partition anyway.
      asks_at_end: wait_ms === RECEIVE_WAIT_MS,
      may_be_old,
      checkQueue,
    };
    this.#state = RECEIVING;
    const leases = await this.#receiver.lease(this.#queue, options).catch(noneIfAborted);
    // The receive has found any earlier leases of the id, unless an interruption has cut it short.
    if (leases !== undefined || !signal.aborted) this.#next_id = this.#is_repeated ? 'maybe_used' : 'unused';
    if (leases === undefined) return undefined;
    const channels = this.#planChannels(leases, options.max);
    return this.#take(this.#toDelivery(leases, limit, { channels }), options.request_id);
  }

  /** Tells the policy what a receive of up to `max` messages has got. Returns the number of channels to offer with it. */
  #planChannels({ target, reply }: Leases, max: number): number | undefined {
    const offered = this.#offer.make(target.queue, this.#credit.available);
    if (offered !== undefined || this.#offer.accepted_ids !== undefined) {
      // The worker is behind if the receive was full and left messages, or if it has used up all of the credit.
      const has_backlog = reply.messages.length >= (reply.available > 0 ? max : this.#credit.available);
      this.#policy.noteDelivery(reply.messages.length, has_backlog);
    }
    return offered;
  }

  /** The gateway confirms the leases itself if the worker had just raised its limit when they began. */
  #toDelivery(
    leases: Leases,
    { limit, at_ms }: Limit,
    { channel, channels }: Pick<Delivery, 'channel' | 'channels'>,
  ): Delivery {
    const { target, index, indexes, reply, since_ms } = leases;
    const is_present = this.#credit.wasPresent(since_ms);
    if (is_present) leases.confirm?.();
    const confirm = is_present ? undefined : leases.confirm;
    const waited_ms = Math.max(0, Math.floor(since_ms - at_ms));
    return { target, index, indexes, reply, confirm, limit, waited_ms, channel, channels };
  }

  /** Passes on a delivery that was leased under `request_id`, or returns it if it is the last. */
  #take(delivery: Delivery, request_id: string): Delivery | undefined {
    const { messages } = delivery.reply;
    const { available, delivered, latest } = this.#credit;
    // The leases of an earlier request with this id may exceed the credit. The surplus is not released, because another
    // stream may have delivered it. If none has, those leases expire.
    if (messages.length > available) messages.length = available;
    this.#ids.advance(request_id);
    // A worker runs a message to isolate alone, so it could start no further one.
    if (messages[0]?.isolate) return delivery;
    if (this.#is_repeated && delivered + messages.length >= latest.limit) return delivery;
    if (this.#options.onDelivery === undefined || this.#interruption.signal.aborted) return delivery;
    this.#passOn(delivery);
    return undefined;
  }

  #passOn(delivery: Delivery): void {
    this.#credit.beginDelivery(delivery.reply.messages.length);
    this.#options.onDelivery?.(delivery);
  }
}

function isOutcomeUnknown(failure: QueueError | number): boolean {
  return failure instanceof QueueError ? failure.outcome_unknown : !isWrongReplica(failure);
}

import { ignoreFailure, PhxError } from '../../../errors.js';
import type { JournalEntry, QueueEntry } from '../../../protocol/messages.js';
import { checkArgument, checkInteger, hasReason, QueueError } from '../../../protocol/queues/errors.js';
import {
  formatMessageId,
  type MessageAddress,
  messageIdFormatter,
  receiptFormatter,
} from '../../../protocol/queues/ids.js';
import { BATCH_MESSAGES_MAX, checkKey, LEASE_MS_MAX, RECEIVE_WAIT_MS_MAX } from '../../../protocol/queues/limits.js';
import { mapRecords } from '../../../protocol/queues/many_headers.js';
import { readLeased, readStored, type StoredContent, type StoredIdentity } from '../../../protocol/queues/message.js';
import { checkReceiver } from '../../../protocol/queues/push.js';
import { DEFAULT_GROUP } from '../../../protocol/queues/settings.js';
import { undeclaredError } from '../../../protocol/queues/stable_keys.js';
import type { RpcClient } from '../../../rpc/client/client.js';
import type { CatalogClient, GroupOfQueue } from '../catalog/catalog_client.js';
import type { CallOptions, QueueConnection } from '../connection/connection.js';
import type { Portion } from './credit_split.js';
import { byPartition, type JointReply, joinParts, type Leased } from './joint_lease.js';
import { Leaser, type Request } from './leaser.js';
import { Readiness, type Wait } from './readiness.js';
import { type Subscribed, Subscriber, type SubscribeWait } from './subscriber.js';
import { type Receives, type WorkerName, WorkerReporter } from './worker_reporter.js';

/** Options of a receive. */
export interface ReceiveOptions extends CallOptions {
  /** @default 'default' */
  readonly group?: string;
  /**
   * The most messages to return. A receive need not ask all partitions, so it may return fewer although more are ready.
   * @default 1
   */
  readonly max?: number | undefined;
  /**
   * How long to wait if no message is ready.
   * @default 0
   */
  readonly wait_ms?: number;
  /**
   * A receive from a queue with one partition fails once it has found no master for this long.
   * @default it searches until its wait ends
   */
  readonly master_wait_ms?: number | undefined;
  /**
   * Whether the worker has been silent since before this receive. It then has to confirm even a lease that comes at once.
   * @default false
   */
  readonly has_waited?: boolean;
  /**
   * Whether a receive that has only watched asks the partitions once more when its wait ends.
   * @default true
   */
  readonly asks_at_end?: boolean;
  /**
   * Whether a receive that waits may lease from several partitions at once. A group that pushes never does.
   * @default true
   */
  readonly joins_partitions?: boolean | undefined;
  /** @default the group's setting */
  readonly lease_ms?: number | undefined;
  /**
   * The most messages with the same key to return. The worker must handle them in order, and stop at a failure.
   * @default 1
   */
  readonly per_key?: number | undefined;
  /**
   * How many messages with `may_share` the worker's process holds. Unless it is 0, the receive must not wait, and gets
   * only messages that may run beside those.
   * @default 0
   */
  readonly suspects_held?: number | undefined;
  /**
   * Lets a caller repeat a receive whose reply was lost, and get the same leases.
   * @default an id that covers the client's own retries
   */
  readonly request_id?: string;
  /**
   * Whether an earlier request may have had this `request_id`. If so, every partition is first asked for its leases.
   * @default true
   */
  readonly repeated?: boolean;
  /**
   * Whether the worker sends this `request_id` for the first time. If the master has recently seen a `cancel` with
   * that id, the cancel has overtaken this receive, and the receive leases nothing.
   * @default false
   */
  readonly is_first?: boolean;
  /**
   * Ends the receives with this `request_id` that still wait, at any gateway, and returns only the leases that they have.
   * @default false
   */
  readonly cancel?: boolean | undefined;
  /**
   * Counts the receive among the group's `workers`.
   * @default not counted
   */
  readonly worker?: WorkerName | undefined;
  /**
   * The `revision` of the group's push settings. While a group pushes, only a receive with it gets messages.
   * @default 0, for a worker
   */
  readonly push_revision?: number;
  /**
   * Declares that the receiver derives its keys from the identity of the work. A queue with that setting needs it.
   * @default false
   */
  readonly stable_keys?: boolean | undefined;
  /**
   * Is told about the leases before they are returned, and takes over the duty to confirm them.
   * @default the client confirms them
   */
  readonly onLeases?: ((leases: NewLeases) => void) | undefined;
  /** Throws if the receive is not meant for the queue that has this name now. */
  readonly checkQueue?: (queue: QueueEntry) => void;
}

/** The leases of one receive. */
export interface NewLeases {
  /** They began no earlier than this, by the monotonic clock. */
  readonly since_ms: number;
  /** If set, call it once the worker has the messages. Otherwise the expiry of the leases counts no attempt. */
  readonly confirm: (() => void) | undefined;
}

/** Leased messages in their stored form. The caller must pass them on to a worker, or release them. */
export interface Leases extends NewLeases, JointReply {
  readonly target: GroupOfQueue;
}

/** The content of a stored message, and the id by which applications know it. */
export interface Message extends StoredContent {
  /** A UUID that stays the same through delays, retries and redrives. */
  readonly id: string;
  /** Rises in the order in which the messages of a partition were stored. */
  readonly sequence_number: number;
}

/** A leased message. */
export interface ReceivedMessage extends Message, StoredIdentity {
  /** Settles this delivery. */
  readonly receipt: string;
  /** The duration of the lease. */
  readonly lease_ms: number;
  /** 1 for the first delivery. */
  readonly attempt: number;
  /** The message's last two leases expired, so the worker should run nothing beside it. */
  readonly isolate: boolean;
  /** With `isolate`: the message may run beside those of receives with `suspects_held`. */
  readonly may_share: boolean;
  /** Whether the group's `kinds` exclude the message, which has reached the group all the same. */
  readonly excluded: boolean;
  /** Whether a failure of this attempt makes a dead letter. */
  readonly last_attempt: boolean;
  /** Whether the worker should store its handler's return value. */
  readonly keep_results: boolean;
  readonly first_received_at_ms: number;
  /** Unless it is 0, a replay or a redrive has given the message new keys in this group. */
  readonly renewal: number;
  /** The finished steps of the message's workflow. */
  readonly steps: readonly JournalEntry[];
}

/** How long an aborted receive looks for leases that it may have taken. It is short, because its caller waits. */
const ABORTED_LOOK_UP_MS = 1_000;
/** The time limit of a call that asks a store for its feature level, or the catalog for a setting. */
const LEVEL_CHECK_MS = 1_000;
/** A master asks for a confirmation if a worker has waited this long. */
export const CONFIRMED_WAIT_MS = 2;
/** The number of `Readiness` objects from which idle ones are discarded. */
const READINESS_CLEANUP_MIN = 64;

/**
 * Receives messages. A receive that waits subscribes at the queue's only partition, or at the one that has delivered
 * lately. For the other partitions, and a master of an older release, it waits for a watch's report and then leases.
 */
export class Receiver {
  readonly #connection: QueueConnection;
  readonly #catalog: CatalogClient;
  readonly #watch_rpc: Pick<RpcClient, 'call'>;
  readonly #readiness = new Map<string, Readiness>();
  readonly #subscriber: Subscriber;
  readonly #leaser: Leaser;
  readonly #worker_reporter: WorkerReporter;
  #cleanup_at = READINESS_CLEANUP_MIN;
  readonly #id: string;
  /** The number of receives so far. */
  #count = 0;

  constructor(connection: QueueConnection, catalog: CatalogClient, watch_rpc: Pick<RpcClient, 'call'>) {
    const { environment } = connection;
    this.#connection = connection;
    this.#catalog = catalog;
    this.#watch_rpc = watch_rpc;
    this.#subscriber = new Subscriber(connection);
    this.#leaser = new Leaser(connection, (target) => this.#readinessOf(target));
    this.#worker_reporter = new WorkerReporter(connection);
    this.#id = `${environment.random().toString(36)}.${environment.random().toString(36)}`;
  }

  /** Leases messages. If the signal fires, it rejects with PhxError ABORTED, and no message loses an attempt. */
  async receive(name: string, options: ReceiveOptions = {}): Promise<ReceivedMessage[]> {
    const leases = await this.lease(name, options);
    if (leases === undefined) return [];
    if (options.onLeases === undefined) leases.confirm?.();
    else options.onLeases(leases);
    return readLeases(leases);
  }

  /** Like `receive`, but it neither decodes nor confirms the messages. */
  async lease(name: string, options: ReceiveOptions): Promise<Leases | undefined> {
    const { group = DEFAULT_GROUP, max = 1, wait_ms = 0, lease_ms, per_key = 1, request_id = '', signal } = options;
    checkInteger('max', max, 1, BATCH_MESSAGES_MAX);
    checkInteger('per_key', per_key, 1, BATCH_MESSAGES_MAX);
    checkInteger('wait_ms', wait_ms, 0, RECEIVE_WAIT_MS_MAX);
    if (lease_ms !== undefined) checkInteger('lease_ms', lease_ms, 1, LEASE_MS_MAX);
    checkKey('request_id', request_id);
    checkArgument(!options.cancel || request_id !== '', 'cancel needs the request_id of a receive', 'request_id');
    const { worker, push_revision = 0, master_wait_ms, suspects_held } = options;
    checkArgument(!suspects_held || wait_ms === 0, 'a receive with suspects_held cannot wait', 'wait_ms');
    // Unconfirmed and joined leases may be released, which could change the `webhook-id` of a message that was pushed.
    const may_release = push_revision === 0;
    const joins_partitions = may_release && options.joins_partitions !== false;
    checkKey('worker', worker?.name ?? '');
    const subscription_id = this.newRequestId();
    const request = {
      worker: worker?.name,
      max,
      per_key,
      lease_ms,
      request_id: request_id || subscription_id,
      is_first: options.is_first,
      subscription_id,
      push_revision,
      stable_keys: options.stable_keys,
      suspects_held: suspects_held && Math.min(suspects_held, BATCH_MESSAGES_MAX),
      confirms: may_release,
    };
    const now_ms = this.#connection.environment.monotonic_ms();
    const since_ms = options.has_waited === true ? now_ms - CONFIRMED_WAIT_MS : now_ms;
    const [until_ms, asks_again] = [now_ms + wait_ms, worker?.is_shared === false];
    const wait = { max, per_key, since_ms, until_ms, asks_again, signal, master_wait_ms, joins_partitions };
    return this.#catalog.withGroup(name, group, options, async (target) => {
      options.checkQueue?.(target.queue);
      this.#connection.checkReachable(target.queue);
      // The store checks this too, but only when it is asked for a lease, which a waiting receive does last.
      for (const each of target.queue.groups) if (each.name === group) checkReceiver(each, push_revision);
      const receives = this.countWorker(target, worker);
      try {
        return await this.#accept(target, await this.#obtain(target, request, wait, options), options);
      } catch (error) {
        // Another request has cancelled this one.
        if (hasReason(error, 'lease_lost')) return undefined;
        throw error;
      } finally {
        if (receives !== undefined) receives.active -= 1;
      }
    });
  }

  /**
   * Whether a queue's stores are known to support channels. If not, it asks them in the background. A master of release
   * 0.6.0 would count each channel as a worker.
   */
  checkChannelSupport(queue: QueueEntry): boolean {
    const { levels, placements } = this.#connection;
    const stores = queue.partitions.map((_, index) => placements.addressOf(queue, index));
    if (levels.knows('channels', stores)) return true;
    void levels.has('channels', { timeout_ms: LEVEL_CHECK_MS }, stores).catch(ignoreFailure);
    return false;
  }

  /** Makes way for a worker's channels. Returns false if the client has no room for them, or a store may lack them. */
  admitChannels(target: GroupOfQueue): boolean {
    if (!this.#subscriber.has_spare_room || !this.checkChannelSupport(target.queue)) return false;
    if (target.queue.partitions.length > 1) this.#readinessOf(target).endUnusedWatches();
    return true;
  }

  /** Records that a worker's channels have closed. They may have taken a part of a burst, and left the rest. */
  noteClosedChannels(target: GroupOfQueue): void {
    if (target.queue.partitions.length > 1) this.#readinessOf(target).expectBurst();
  }

  /**
   * Waits for leases at one partition, and returns them even after an abort. Resolves to undefined if the master had no
   * messages. If no master has taken the subscription, the result says whether an attempt may still have leased any.
   */
  async leaseAt(
    target: GroupOfQueue,
    index: number,
    request: Request,
    wait: SubscribeWait,
  ): Promise<Leases | undefined | 'refused' | 'in_doubt'> {
    const { reply, sent_ms, is_in_doubt } = await this.#subscriber.subscribe({ index, ...target }, request, wait);
    if (reply === null) return is_in_doubt ? 'in_doubt' : 'refused';
    return this.#accept(target, reply.messages.length > 0 ? [{ index, reply, sent_ms }] : [], {});
  }

  /** Ends the attempts of a `leaseAt` that is in doubt, and returns their leases. */
  async cancelAt(target: GroupOfQueue, index: number, request: Request): Promise<Leases | undefined> {
    const found = await this.#leaser.cancelAt(target, index, request).catch(failInDoubt);
    return this.#accept(target, found.reply.messages.length > 0 ? [found] : [], {});
  }

  /** Gives back the leases of `leaseAt` without an attempt, even if a repeated request has returned them. */
  async release(leases: Leases): Promise<void> {
    await this.#leaser.release(leases.target, leases, {}).catch(failInDoubt);
  }

  /** Returns an id that no other receive has. */
  newRequestId(): string {
    this.#count += 1;
    return `${this.#id}.${this.#count}`;
  }

  /** Counts a receive among its group's workers. The caller decrements `active` of the result when it ends. */
  countWorker(target: GroupOfQueue, worker: WorkerName | undefined): Receives | undefined {
    return worker && this.#worker_reporter.enter(target, worker);
  }

  /** Ends all waits, watches and reports. */
  close(): void {
    for (const readiness of this.#readiness.values()) readiness.close();
    this.#subscriber.close();
    this.#worker_reporter.close();
  }

  /** The receive loop: choose partitions, and ask them. Resolves to the replies that have messages. */
  async #obtain(target: GroupOfQueue, request: Request, wait: Wait, options: ReceiveOptions): Promise<Leased[]> {
    if (options.cancel) return this.#leaser.findEarlier(target, { cancels: true, ...request }, options);
    const has_one_partition = target.queue.partitions.length === 1;
    // Whether an earlier request may have leases. Any answer of the only partition includes them.
    let is_in_doubt = Boolean(options.request_id) && options.repeated !== false;
    let leased = is_in_doubt && !has_one_partition ? await this.#leaser.findEarlier(target, request, options) : [];
    is_in_doubt &&= has_one_partition;
    if (!has_one_partition && leased.length === 0 && !options.stable_keys && target.queue.settings?.stable_keys)
      await this.#refuseUndeclared(target.queue, options);
    if (options.wait_ms === undefined || options.wait_ms === 0) {
      return leased.length > 0 ? leased : this.#leaser.leaseFromAny(target, request, options);
    }
    // The receive waits at its first choice. A partition that a watch reports has messages, so it is asked without a wait.
    let home = has_one_partition ? 0 : this.#readinessOf(target).busy_partition;
    for (let reported: Portion[] | null = null; leased.length === 0; home = undefined) {
      if (home === undefined) {
        const portions: Portion[] | null = reported ?? (await this.#readinessOf(target).next(wait));
        if (portions === null && wait.signal?.aborted !== true)
          this.#connection.checkReachable(target.queue, is_in_doubt);
        if (portions === null && options.asks_at_end === false) return [];
        if (portions === null) return this.#leaser.leaseAtEnd(target, request, wait, options);
        leased = await this.#leaser.leaseReported(target, portions, request, wait, options);
        reported = null;
        continue;
      }
      const { reply, sent_ms, moved_to, is_in_doubt: is_lost } = await this.#subscribe(target, home, request, wait);
      if (reply !== null && reply.messages.length > 0) return [{ index: home, reply, sent_ms }];
      if (reply !== null && has_one_partition) return [];
      if (wait.signal?.aborted === true) {
        const limits = { timeout_ms: ABORTED_LOOK_UP_MS };
        return (is_lost && (await this.#leaser.findEarlier(target, request, limits).catch(ignoreFailure))) || [];
      }
      // An empty reply shows that the earlier attempts have leased nothing.
      if (reply === null && (is_lost || is_in_doubt)) leased = await this.#leaser.findEarlier(target, request, options);
      reported = moved_to;
    }
    return leased;
  }

  /** With several partitions, a receive asks only those that have messages, so no store may be there to refuse it. */
  async #refuseUndeclared(cached: QueueEntry, { signal }: CallOptions): Promise<void> {
    const queue = await this.#catalog.getQueue(cached.name, { signal, timeout_ms: LEVEL_CHECK_MS }).catch(() => cached);
    if (queue.settings?.stable_keys) throw undeclaredError(queue.name);
  }

  /**
   * Subscribes at one partition, until a watch reports messages in another. The credit moves only after the subscription
   * has ended, so the receive never leases from both.
   */
  async #subscribe(
    target: GroupOfQueue,
    index: number,
    request: Request,
    wait: Wait,
  ): Promise<Subscribed & { readonly moved_to: Portion[] | null }> {
    const partition = { queue: target.queue, index, group_id: target.group_id };
    let moved_to: Portion[] | null = null;
    if (target.queue.partitions.length === 1 || wait.signal?.aborted === true) {
      return { moved_to, ...(await this.#subscriber.subscribe(partition, request, wait)) };
    }
    const readiness = this.#readinessOf(target);
    const ending = new AbortController();
    const end = (): void => ending.abort();
    const shared_wait = { ...wait, signal: ending.signal, master_wait_ms: undefined };
    wait.signal?.addEventListener('abort', end);
    const subscribing = this.#subscriber.subscribe(partition, request, shared_wait);
    void readiness.next(shared_wait, index).then((reported) => {
      moved_to = reported;
      if (reported !== null) end();
    });
    const subscribed = await subscribing.finally(() => {
      wait.signal?.removeEventListener('abort', end);
      end();
    });
    const { reply } = subscribed;
    if (reply !== null && reply.messages.length > 0) readiness.reportReply(index, reply);
    return { moved_to, ...subscribed };
  }

  /** Releases the leased messages if the receive has been aborted. */
  async #accept(target: GroupOfQueue, parts: readonly Leased[], options: ReceiveOptions): Promise<Leases | undefined> {
    if (options.signal?.aborted === true) {
      await Promise.all(parts.map((part) => this.#leaser.release(target, part, options)));
      throw new PhxError('ABORTED', 'the receive was aborted');
    }
    const [first, ...others] = parts;
    if (first === undefined) return undefined;
    const { reply, index, indexes } = joinParts(first, others);
    const since_ms = Math.min(...parts.map((part) => part.sent_ms + part.reply.waited_ms));
    const confirm = reply.needs_confirmation ? this.#confirmation(target, parts) : undefined;
    return { target, reply, index, indexes, since_ms, confirm };
  }

  /** The result keeps only the numbers of the leases in memory, because a slow client may confirm them late. */
  #confirmation(target: GroupOfQueue, parts: readonly Leased[]): () => void {
    const numbers = parts.map(({ index, reply }) => ({ index, leases: reply.messages.map(({ lease }) => lease) }));
    return () => {
      for (const { index, leases } of numbers) this.#subscriber.confirm({ index, ...target }, leases);
    };
  }

  #readinessOf(target: GroupOfQueue): Readiness {
    const { cluster_id, queue_uid, partitions } = target.queue;
    const key = `${cluster_id}/${queue_uid}/${target.group_id}/${partitions.length}`;
    const known = this.#readiness.get(key);
    if (known !== undefined) return known;
    if (this.#readiness.size >= this.#cleanup_at) {
      for (const [other, { is_idle }] of this.#readiness) if (is_idle) this.#readiness.delete(other);
      this.#cleanup_at = Math.max(READINESS_CLEANUP_MIN, 2 * this.#readiness.size);
    }
    const readiness = new Readiness(this.#connection, this.#watch_rpc, target);
    this.#readiness.set(key, readiness);
    return readiness;
  }
}

/** Leases may remain, although the call that should have found or ended them was refused. */
function failInDoubt(error: unknown): never {
  throw hasReason(error, 'unavailable', 'overloaded') ? new QueueError('unavailable', error.message, true) : error;
}

/** Decodes leased messages. Only many headers give a promise. */
export function readLeases(leases: Omit<Leases, keyof NewLeases>): ReceivedMessage[] | Promise<ReceivedMessage[]> {
  const { queue, group_id } = leases.target;
  const { messages, lease_ms } = leases.reply;
  const formattersAt = byPartition(leases, (index) => ({
    idOf: messageIdFormatter(queue, index),
    receiptOf: receiptFormatter(queue, group_id, index),
  }));
  return mapRecords(messages, (each, at) => {
    const { idOf, receiptOf } = formattersAt(at);
    return readLeased(each, idOf(each.id), receiptOf(each.id, each.lease), lease_ms);
  });
}

/** Decodes the record of a message. */
export function toMessage(queue: QueueEntry, address: MessageAddress, record: Uint8Array): Message {
  return readStored(record, formatMessageId(queue, address), address.id);
}

import { PhxError } from '../../errors.js';
import { decode, type QueueEntry, type QueueMessage } from '../../protocol/messages.js';
import { checkInteger, hasReason } from '../../protocol/queues/errors.js';
import {
  formatMessageId,
  type MessageAddress,
  messageIdFormatter,
  receiptFormatter,
} from '../../protocol/queues/ids.js';
import {
  BATCH_MESSAGES_MAX,
  checkKey,
  LEASE_MS_MAX,
  LEASE_WAIT_MS_MAX,
  RECEIVE_WAIT_MS_MAX,
} from '../../protocol/queues/limits.js';
import { type ArgumentsOf, SettleAction } from '../../protocol/queues/methods.js';
import { DEFAULT_GROUP } from '../../protocol/queues/settings.js';
import type { RpcClient } from '../../rpc/client/client.js';
import type { CatalogClient, GroupOfQueue } from './catalog_client.js';
import type { CallOptions, PartitionCallOptions, QueueConnection } from './connection.js';
import { Readiness, type Wait } from './readiness.js';
import { readyPartitions } from './ready_partitions.js';
import { type WorkerName, WorkerReporter } from './worker_reporter.js';

/** Options of a receive. */
export interface ReceiveOptions extends CallOptions {
  /** @default 'default' */
  readonly group?: string;
  /**
   * The most messages to return. They all come from one partition, so there may be fewer although more are ready.
   * @default 1
   */
  readonly max?: number;
  /**
   * How long to wait if no message is ready.
   * @default 0
   */
  readonly wait_ms?: number;
  /** @default the group's setting */
  readonly lease_ms?: number;
  /**
   * The most messages with the same key to return. The worker must handle them in order, and stop at a failure.
   * @default 1
   */
  readonly per_key?: number;
  /**
   * Lets a caller repeat a receive whose reply was lost, and get the same leases.
   * @default an id that covers the client's own retries
   */
  readonly request_id?: string;
  /**
   * False promises that `request_id` is new, which saves a look-up in every partition.
   * @default true
   */
  readonly repeated?: boolean;
  /**
   * Counts the receive among the group's `workers`.
   * @default not counted
   */
  readonly worker?: WorkerName;
}

/** The content of a stored message, and the id by which applications know it. */
export interface Message extends Omit<QueueMessage, 'former_dedup_id' | 'delay_ms' | 'deliver_at_ms'> {
  /** A UUID that stays the same through delays, retries and redrives. */
  readonly id: string;
  /** Rises in the order in which the messages of a partition were stored. */
  readonly sequence_number: number;
}

/** A leased message. */
export interface ReceivedMessage extends Message {
  /** Settles this delivery. */
  readonly receipt: string;
  /** The duration of the lease. */
  readonly lease_ms: number;
  /** 1 for the first delivery. */
  readonly attempt: number;
  /** The message's last two leases expired, so the worker should run nothing beside it. */
  readonly isolate: boolean;
  readonly first_received_at_ms: number;
}

type Request = ArgumentsOf<'Lease'>;

/** The decoded reply to a Lease request. */
interface Leased {
  readonly messages: ReceivedMessage[];
  readonly available: number;
}

/**
 * A lease comes back empty if it has only passed messages whose keys are blocked. This many are enough to pass all that
 * a partition can hold.
 */
const EMPTY_LEASES_MAX = 21;
/** How long a waiting receive retries a partition before it turns to the others. */
const PATIENCE_MS = 200;
/** How long a repeated receive waits for a partition that may hold its leases. This outlasts a failover. */
const LOOK_UP_MS = 10_000;
/** The most Lease requests that wait at a time. Each holds one of the connections that all other calls share. */
const WAITING_LEASES_MAX = 32;
const NOTHING: Leased = { messages: [], available: 0 };
/** The number of `Readiness` objects from which idle ones are discarded. */
const READINESS_CLEANUP_MIN = 64;

/** Receives messages from the partitions of named queues. */
export class Receiver {
  readonly #connection: QueueConnection;
  readonly #catalog: CatalogClient;
  readonly #watch_rpc: Pick<RpcClient, 'call'>;
  readonly #readiness = new Map<string, Readiness>();
  readonly #worker_reporter: WorkerReporter;
  #cleanup_at = READINESS_CLEANUP_MIN;
  readonly #id: string;
  /** The number of receives so far. */
  #count = 0;
  #waiting_leases = 0;

  constructor(connection: QueueConnection, catalog: CatalogClient, watch_rpc: Pick<RpcClient, 'call'>) {
    const { environment } = connection;
    this.#connection = connection;
    this.#catalog = catalog;
    this.#watch_rpc = watch_rpc;
    this.#worker_reporter = new WorkerReporter(connection);
    this.#id = `${environment.random().toString(36)}.${environment.random().toString(36)}`;
  }

  /** Leases messages. If the signal fires, it rejects with PhxError ABORTED, and no message loses an attempt. */
  async receive(name: string, options: ReceiveOptions = {}): Promise<ReceivedMessage[]> {
    const { group = DEFAULT_GROUP, max = 1, wait_ms = 0, lease_ms, per_key = 1, request_id = '', signal } = options;
    checkInteger('max', max, 1, BATCH_MESSAGES_MAX);
    checkInteger('per_key', per_key, 1, BATCH_MESSAGES_MAX);
    checkInteger('wait_ms', wait_ms, 0, RECEIVE_WAIT_MS_MAX);
    if (lease_ms !== undefined) checkInteger('lease_ms', lease_ms, 1, LEASE_MS_MAX);
    checkKey('request_id', request_id);
    const { worker } = options;
    checkKey('worker', worker?.name ?? '');
    this.#count += 1;
    const request = { max, per_key, lease_ms, request_id: request_id || `${this.#id}.${this.#count}` };
    const since_ms = this.#connection.environment.monotonic_ms();
    const wait = { max, since_ms, until_ms: since_ms + wait_ms, signal };
    const may_be_repeated = request_id !== '' && options.repeated !== false;
    return this.#catalog.withGroup(name, group, options, async (target) => {
      const receives = worker === undefined ? undefined : this.#worker_reporter.enter(target, worker);
      try {
        // A lease from the only partition finds the earlier leases by itself, so a look-up is needed only before a wait.
        const leases_at_once = wait_ms === 0 || this.#readinessOf(target).has_messages;
        if (may_be_repeated && !(target.queue.partitions.length === 1 && leases_at_once)) {
          const earlier = await this.#findEarlier(target, request, options);
          if (earlier.length > 0) return earlier;
        }
        let messages = wait_ms > LEASE_WAIT_MS_MAX ? await this.#leaseIfBusy(target, request, options) : [];
        if (messages.length === 0 && wait_ms > 0) messages = await this.#leaseWhenReady(target, request, wait, options);
        // This finds the messages that a short wait has missed, and reports a failure that the watches have hidden.
        if (messages.length === 0) return await this.#leaseFromAny(target, request, options);
        this.#readinessOf(target).received(wait);
        return messages;
      } finally {
        if (receives !== undefined) receives.active -= 1;
      }
    });
  }

  /** Ends all waits, watches and reports. */
  close(): void {
    for (const readiness of this.#readiness.values()) readiness.close();
    this.#worker_reporter.close();
  }

  /** Returns the leases of an earlier request with the same id, which may have leased from any partition. */
  async #findEarlier(target: GroupOfQueue, request: Request, options: CallOptions): Promise<ReceivedMessage[]> {
    const { partitions } = target.queue;
    const lookUp = (index: number, limits: CallOptions): Promise<Leased> =>
      this.#lease(target, index, { ...request, max: 0 }, limits);
    if (partitions.length === 1) return (await lookUp(0, options)).messages;
    const { signal, timeout_ms = LOOK_UP_MS } = options;
    const limits = { signal, timeout_ms: Math.min(timeout_ms, LOOK_UP_MS) };
    const replies = await Promise.all(
      Array.from(partitions.keys(), (index) =>
        lookUp(index, limits).catch((error: unknown) =>
          hasReason(error, 'unavailable') ? NOTHING : Promise.reject(error),
        ),
      ),
    );
    return replies.find(({ messages }) => messages.length > 0)?.messages ?? [];
  }

  /** Waits briefly at the master of the only partition, if the group's messages follow each other closely. */
  async #leaseIfBusy(target: GroupOfQueue, request: Request, options: CallOptions): Promise<ReceivedMessage[]> {
    if (this.#waiting_leases >= WAITING_LEASES_MAX || !this.#readinessOf(target).claimLeaseWait()) return [];
    const limits = { signal: options.signal, timeout_ms: options.timeout_ms, patience_ms: 0 };
    this.#waiting_leases += 1;
    try {
      const { messages, available } = await this.#lease(target, 0, { wait_ms: LEASE_WAIT_MS_MAX, ...request }, limits);
      this.#readinessOf(target).report(0, available);
      return messages;
    } catch (error) {
      // A watch finds the next master sooner than retries would.
      if (hasReason(error, 'unavailable', 'overloaded') && !error.outcome_unknown) return [];
      throw error;
    } finally {
      this.#waiting_leases -= 1;
    }
  }

  /** Leases from the partitions that the watches report, until one has messages or the wait ends. */
  async #leaseWhenReady(
    target: GroupOfQueue,
    request: Request,
    wait: Wait,
    options: CallOptions,
  ): Promise<ReceivedMessage[]> {
    const { signal, timeout_ms } = options;
    const has_others = target.queue.partitions.length > 1;
    const limits = { signal, timeout_ms, patience_ms: has_others ? PATIENCE_MS : undefined };
    for (;;) {
      const index = await this.#readinessOf(target).next(wait);
      if (index === null) return [];
      const { messages, available } = await this.#lease(target, index, request, limits).catch((error: unknown) => {
        this.#readinessOf(target).report(index, 0);
        // A watch reports the partition again once it has a master.
        if (has_others && hasReason(error, 'unavailable', 'overloaded') && !error.outcome_unknown) return NOTHING;
        throw error;
      });
      this.#readinessOf(target).report(index, available);
      if (messages.length > 0) return messages;
    }
  }

  /** Leases from any partition that has messages now. */
  async #leaseFromAny(target: GroupOfQueue, request: Request, options: CallOptions): Promise<ReceivedMessage[]> {
    const indexes = target.queue.partitions.length === 1 ? [0] : readyPartitions(this.#connection, target, options);
    for await (const index of indexes) {
      for (let left = EMPTY_LEASES_MAX; left > 0; left -= 1) {
        const { messages, available } = await this.#lease(target, index, request, options);
        if (messages.length > 0) return messages;
        if (available === 0) break;
      }
    }
    return [];
  }

  /** An abort waits for a call that may have leased messages, because they would stay leased until they expire. */
  async #lease(target: GroupOfQueue, index: number, request: Request, options: PartitionCallOptions): Promise<Leased> {
    const { signal, timeout_ms, patience_ms } = options;
    const { queue, group_id } = target;
    const partition = { queue, index, group_id };
    const call_options = { timeout_ms, patience_ms, signal, needs_outcome: true };
    const { messages, available, lease_ms } = await this.#connection.callPartition(
      'Lease',
      partition,
      request,
      call_options,
    );
    if (signal?.aborted === true && messages.length > 0) {
      const [ids, leases] = [messages.map(({ id }) => id), messages.map(({ lease }) => lease)];
      // The caller may have repeated its own id elsewhere. Only this call knows an id that the receiver has made.
      const unless_repeated = request.request_id?.startsWith(`${this.#id}.`) ? undefined : true;
      const settlement = { action: SettleAction.RELEASE, ids, leases, unless_repeated };
      await this.#connection.callPartition('Settle', partition, { settlement }, { timeout_ms });
    }
    if (signal?.aborted === true) throw new PhxError('ABORTED', 'the receive was aborted');
    const [idOf, receiptOf] = [messageIdFormatter(queue, index), receiptFormatter(queue, group_id, index)];
    const received = messages.map(({ id, lease, attempt, isolate, first_received_at_ms, message }): ReceivedMessage => {
      // This repeats `toMessage`, because spreading its result would copy each message property by property.
      const { body, key, headers, dedup_id, sent_at_ms, origin, buffer_type, priority, tenant } = decode(
        'QueueMessage',
        message,
      );
      // biome-ignore format: one line for the message, and one for its lease
      return {
        id: idOf(id), sequence_number: id, body, key, headers, dedup_id, sent_at_ms, origin, buffer_type, priority, tenant,
        receipt: receiptOf(id, lease), lease_ms, attempt, isolate, first_received_at_ms,
      };
    });
    return { messages: received, available };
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

/** Decodes the record of a message. */
export function toMessage(queue: QueueEntry, address: MessageAddress, record: Uint8Array): Message {
  const { body, key, headers, dedup_id, sent_at_ms, origin, buffer_type, priority, tenant } = decode(
    'QueueMessage',
    record,
  );
  const id = formatMessageId(queue, address);
  return {
    id,
    sequence_number: address.id,
    body,
    key,
    headers,
    dedup_id,
    sent_at_ms,
    origin,
    buffer_type,
    priority,
    tenant,
  };
}

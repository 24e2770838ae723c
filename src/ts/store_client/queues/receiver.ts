import { PhxError } from '../../errors.js';
import { decode, type QueueEntry, type QueueMessage } from '../../protocol/messages.js';
import { checkInteger } from '../../protocol/queues/errors.js';
import { formatMessageId, formatReceipt, type MessageAddress } from '../../protocol/queues/ids.js';
import { BATCH_MESSAGES_MAX, checkKey, LEASE_MS_MAX, WAIT_MS_MAX } from '../../protocol/queues/limits.js';
import { type ArgumentsOf, SettleAction } from '../../protocol/queues/methods.js';
import { DEFAULT_GROUP } from '../../protocol/queues/settings.js';
import type { RpcClient } from '../../rpc/client/client.js';
import type { CatalogClient, GroupOfQueue } from './catalog_client.js';
import type { CallOptions, QueueConnection } from './connection.js';
import { Readiness } from './readiness.js';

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
}

/** The content of a stored message, and the id by which applications know it. */
export interface Message extends Omit<QueueMessage, 'delay_ms' | 'deliver_at_ms'> {
  /** A UUID that stays the same through delays, retries and redrives. */
  readonly id: string;
  /** Rises in the order in which the messages of a partition were stored. */
  readonly sequence_number: number;
}

/** A leased message. */
export interface ReceivedMessage extends Message {
  /** Settles this delivery. */
  readonly receipt: string;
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
/** The number of `Readiness` objects from which idle ones are discarded. */
const READINESS_CLEANUP_MIN = 64;

/** Receives messages from the partitions of named queues. */
export class Receiver {
  readonly #connection: QueueConnection;
  readonly #catalog: CatalogClient;
  readonly #watch_rpc: Pick<RpcClient, 'call'>;
  readonly #readiness = new Map<string, Readiness>();
  #cleanup_at = READINESS_CLEANUP_MIN;
  readonly #id: string;
  /** The number of receives so far. */
  #count = 0;

  constructor(connection: QueueConnection, catalog: CatalogClient, watch_rpc: Pick<RpcClient, 'call'>) {
    const { environment } = connection;
    this.#connection = connection;
    this.#catalog = catalog;
    this.#watch_rpc = watch_rpc;
    this.#id = `${environment.random().toString(36)}.${environment.random().toString(36)}`;
  }

  /** Leases messages. If the signal fires, it rejects with PhxError ABORTED, and no message loses an attempt. */
  async receive(name: string, options: ReceiveOptions = {}): Promise<ReceivedMessage[]> {
    const { group = DEFAULT_GROUP, max = 1, wait_ms = 0, lease_ms, per_key = 1, request_id = '', signal } = options;
    checkInteger('max', max, 1, BATCH_MESSAGES_MAX);
    checkInteger('per_key', per_key, 1, BATCH_MESSAGES_MAX);
    checkInteger('wait_ms', wait_ms, 0, WAIT_MS_MAX);
    if (lease_ms !== undefined) checkInteger('lease_ms', lease_ms, 1, LEASE_MS_MAX);
    checkKey('request_id', request_id);
    this.#count += 1;
    const request = { max, per_key, lease_ms, request_id: request_id || `${this.#id}.${this.#count}` };
    const since_ms = this.#connection.environment.monotonic_ms();
    const wait = { max, since_ms, until_ms: since_ms + wait_ms, signal };
    return this.#catalog.withGroup(name, group, options, async (target) => {
      if (request_id !== '') {
        // An earlier request with this id may have leased from any partition.
        const lookUp = (index: number): Promise<Leased> => this.#lease(target, index, { ...request, max: 0 }, options);
        const replies = await Promise.all(Array.from(target.queue.partitions.keys(), lookUp));
        const repeated = replies.find(({ messages }) => messages.length > 0);
        if (repeated !== undefined) return repeated.messages;
      }
      while (wait_ms > 0) {
        const index = await this.#readinessOf(target).next(wait);
        if (index === null) break;
        const { messages, available } = await this.#lease(target, index, request, options);
        this.#readinessOf(target).report(index, available);
        if (messages.length > 0) return messages;
      }
      // This finds the messages that a short wait has missed, and reports a failure that the watches have hidden.
      return this.#leaseFromAny(target, request, options);
    });
  }

  /** Ends all waits and watches. */
  close(): void {
    for (const readiness of this.#readiness.values()) readiness.close();
  }

  /** Asks the partitions in turn, from a random one on. */
  async #leaseFromAny(target: GroupOfQueue, request: Request, options: CallOptions): Promise<ReceivedMessage[]> {
    const { length } = target.queue.partitions;
    const first = this.#connection.environment.random() % length;
    for (let step = 0; step < length; step += 1) {
      for (let left = EMPTY_LEASES_MAX; left > 0; left -= 1) {
        const { messages, available } = await this.#lease(target, (first + step) % length, request, options);
        if (messages.length > 0) return messages;
        if (available === 0) break;
      }
    }
    return [];
  }

  /** An abort waits for a call that may have leased messages, because they would stay leased until they expire. */
  async #lease(target: GroupOfQueue, index: number, request: Request, options: CallOptions): Promise<Leased> {
    const { signal, timeout_ms } = options;
    const { queue, group_id } = target;
    const partition = { queue, index, group_id };
    const call_options = { timeout_ms, signal, needs_outcome: true };
    const { messages, available } = await this.#connection.callPartition('Lease', partition, request, call_options);
    if (signal?.aborted === true && messages.length > 0) {
      const [ids, leases] = [messages.map(({ id }) => id), messages.map(({ lease }) => lease)];
      const settlement = { action: SettleAction.RELEASE, ids, leases };
      await this.#connection.callPartition('Settle', partition, { settlement }, { timeout_ms });
    }
    if (signal?.aborted === true) throw new PhxError('ABORTED', 'the receive was aborted');
    const received = messages.map(({ id, lease, attempt, isolate, first_received_at_ms, message }) => {
      const receipt = formatReceipt(queue, { group_id, index, id, lease });
      return { receipt, attempt, isolate, first_received_at_ms, ...toMessage(queue, { index, id }, message) };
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
  const { body, key, headers, dedup_id, sent_at_ms, origin, buffer_type } = decode('QueueMessage', record);
  const id = formatMessageId(queue, address);
  return { id, sequence_number: address.id, body, key, headers, dedup_id, sent_at_ms, origin, buffer_type };
}

/** The traffic of one client with one queue. All `Queue` objects with the same name share it. */

import { randomUUID } from 'node:crypto';
import { now } from './clock.js';
import { abortError, asPhxQueueError, PhxQueueError } from './errors.js';
import { QueueSender } from './sending/sender.js';
import type { Transport } from './transport/transport.js';
import { pathOf, type ReceivedJson } from './wire.js';
import { Lease, type Settlers } from './working/lease.js';
import { Settler } from './working/settler.js';

/** How long an aborted receive searches for the leases that it may have been granted. */
const RECOVERY_MS_MAX = 5_000;

/** The fields of a receive request. */
export interface ReceiveRequest {
  readonly group: string | undefined;
  readonly max: number | undefined;
  readonly wait_ms: number | undefined;
  readonly lease_ms: number | undefined;
  readonly per_key: number | undefined;
  readonly worker: string;
}

interface ReceiveReply {
  readonly messages?: ReceivedJson[];
  readonly lease_ms?: number;
}

/** Sends, receives and settles the messages of one queue. */
export class QueueLink {
  readonly sender: QueueSender;
  readonly #transport: Transport;
  readonly #receive_path: string;
  readonly #settlers: Settlers;

  constructor(transport: Transport, name: string) {
    const settler = (action: string): Settler => new Settler(transport, pathOf(name, action));
    this.sender = new QueueSender(transport, pathOf(name, 'messages'));
    this.#transport = transport;
    this.#receive_path = pathOf(name, 'receive');
    this.#settlers = {
      ack: settler('ack'),
      nack: settler('nack'),
      extend: settler('extend'),
      release: settler('release'),
    };
  }

  /**
   * Leases messages. If the signal fires, it rejects with `aborted`, and no message loses an attempt. On a stream, a
   * subscription waits beyond `wait_ms`.
   */
  async receive(request: ReceiveRequest, signal: AbortSignal, is_subscription = false): Promise<Lease[]> {
    const body = { request_id: randomUUID(), ...request };
    const first = { repeated: false, ...body };
    const onRepeat = (wait_ms: number): ReceiveRequest => ({ ...body, wait_ms });
    const receiving = { is_subscription, held_ms: 0, leased_ms: now() };
    const options = { body: first, onRepeat, repeatable: true, waitMs: request.wait_ms, signal, receiving };
    try {
      return this.#toLeases(await this.#transport.request('POST', this.#receive_path, options), receiving.leased_ms);
    } catch (error) {
      if (!signal.aborted) throw error;
      if (asPhxQueueError(error).outcomeUnknown) await this.#releaseUnseen(body);
      throw abortError(signal);
    }
  }

  /** Resolves once every send and settlement has its outcome. */
  async drain(): Promise<void> {
    await Promise.all([this.sender, ...Object.values(this.#settlers)].map((each) => each.drain()));
  }

  /** The reply may have been in flight when the client hung up. Repeating the request returns the same leases. */
  async #releaseUnseen(body: ReceiveRequest): Promise<void> {
    const options = { body: { ...body, max: 1, wait_ms: 0 }, repeatable: true, failFast: true };
    try {
      const request = { timeoutMs: RECOVERY_MS_MAX, ...options };
      await releaseAll(this.#toLeases(await this.#transport.request('POST', this.#receive_path, request)));
    } catch {
      // Any such leases expire.
    }
  }

  #toLeases(reply: ReceiveReply | undefined, asked_ms?: number): Lease[] {
    const { messages, lease_ms = 0 } = reply ?? {};
    if (!Array.isArray(messages) || !messages.every((json) => json?.receipt && lease_ms > 0)) {
      throw new PhxQueueError('bad_reply', 'the reply to a receive lacks its messages or their leases');
    }
    const now_ms = now();
    return messages.map((json) => new Lease(this.#settlers, json, lease_ms, now_ms, asked_ms));
  }
}

/** Gives back the messages that are not settled. It never rejects, because a lease that stays will expire. */
export async function releaseAll(leases: Iterable<Lease>): Promise<void> {
  const open = [...leases].filter(({ settlement }) => settlement === undefined);
  await Promise.allSettled(open.map((lease) => lease.settle('release')));
}

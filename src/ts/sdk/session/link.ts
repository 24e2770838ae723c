/** The traffic of one client with one queue. All `Queue` objects with the same name share it. */

import { channelRequestIds } from '../../common/stream/stream_channels.js';
import { FrameKind } from '../../common/stream/stream_frames.js';
import { nextRequestId } from '../../common/stream/stream_parts.js';
import { idleMs, now } from '../base/clock.js';
import { abortError, asPhxQueueError, PhxQueueError } from '../base/errors.js';
import { newId } from '../base/ids.js';
import { BATCH_MESSAGES_MAX } from '../base/limits.js';
import type { ReceivedJson } from '../formats/wire.js';
import { Lease, type Settlers } from '../leases/lease.js';
import { LeaseWatch } from '../leases/lease_watch.js';
import { LostDeliveries, type LostReceive } from '../leases/lost_deliveries.js';
import { OutputWriter } from '../leases/output_writer.js';
import { Settler } from '../leases/settler.js';
import { QueueSender } from '../sending/sender.js';
import type { Receiving, Subscription } from '../transport/attempt.js';
import type { CallName } from '../transport/calls.js';
import { ReceivedRecord } from '../transport/received_record.js';
import { NO_REPLY } from '../transport/stream_call.js';
import type { Transport } from '../transport/transport.js';

/** A reply that may have waited this long for a blocked process says nothing about aborts that came meanwhile. */
const REPLY_AGE_MS_MAX = 500;

/** The fields of a receive request. */
export interface ReceiveRequest {
  readonly group: string | undefined;
  readonly max: number | undefined;
  readonly wait_ms: number | undefined;
  readonly lease_ms: number | undefined;
  readonly per_key: number | undefined;
  readonly worker: string | undefined;
  readonly suspects_held?: number;
  /** The id of the first delivery. The default is a new one. */
  readonly request_id?: string;
}

/** A worker that can take several deliveries in one receive. */
export interface Subscriber {
  /** The number of further messages that the worker can start now. */
  readonly credit: () => number;
  /** Takes the leases of each delivery but the last, which is the result of the receive. */
  readonly onLeases: (leases: Lease[], channel: number) => void;
  /** Reports that the channels from 1 to `count` may deliver from now on. Other deliveries have the channel 0. */
  readonly onChannels?: (count: number) => void;
  /** Set by the receive. The worker calls its `onCredit` when it has freed a slot. */
  subscription?: Subscription | undefined;
}

interface ReceiveReply {
  readonly messages: ReceivedJson[];
  readonly lease_ms: number;
}

/** Sends, receives and settles the messages of one queue. */
export class QueueLink {
  readonly sender: QueueSender;
  readonly output: OutputWriter;
  readonly #transport: Transport;
  readonly #receive: CallName;
  readonly #settlers: Settlers;
  readonly #lost = new LostDeliveries();

  constructor(transport: Transport, queue: string) {
    const settler = (kind: number): Settler => new Settler(transport, { kind, queue });
    this.sender = new QueueSender(transport, queue);
    this.output = new OutputWriter(transport, queue);
    this.#transport = transport;
    this.#receive = { kind: FrameKind.RECEIVE, queue };
    this.#settlers = {
      ack: settler(FrameKind.ACK),
      nack: settler(FrameKind.NACK),
      extend: settler(FrameKind.EXTEND),
      release: settler(FrameKind.RELEASE),
      watch: new LeaseWatch(transport, queue),
    };
  }

  /**
   * Leases messages. If the signal fires, no message loses an attempt: it rejects with `aborted`, or resolves to leases
   * that the caller must release. After any other failure, the link releases what the receive may have leased. On a
   * stream, the receive of a `subscriber` lasts beyond `wait_ms`, and beyond its first messages.
   */
  async receive(request: ReceiveRequest, signal: AbortSignal, subscriber?: Subscriber): Promise<Lease[]> {
    const body = { request_id: newId(), ...request };
    const first = { repeated: false, ...body };
    /** The most messages that a broken stream may still have lost. */
    let missing = 0;
    const began_ms = now();
    const began_idle_ms = idleMs();
    let is_repeated = false;
    const toLeases = (reply: unknown): Lease[] => {
      const { leased_ms } = receiving;
      const leases = this.#toLeases(reply, leased_ms);
      let age_ms = now() - leased_ms;
      // Only a stream reports how long the server has waited. Otherwise the idle time of this process stands for that.
      if (age_ms > REPLY_AGE_MS_MAX && !receiving.is_timed) age_ms -= idleMs() - began_idle_ms;
      if (is_repeated || age_ms > REPLY_AGE_MS_MAX) for (const lease of leases) lease.markUnconfirmed();
      return leases;
    };
    const repeat = (request_id: string, timeoutMs: number) =>
      this.#repeat({ ...body, request_id }, began_ms, timeoutMs);
    /** The request id of each channel's next delivery. */
    let channel_ids: string[] = [];
    const onChannels = (count: number): void => {
      channel_ids = channelRequestIds(first.request_id, count);
      subscriber?.onChannels?.(count);
    };
    /** A repeated request does not find the lost deliveries of channels, so these searches release them. */
    const searches: Promise<void>[] = [];
    const releaseChannels = (): void => {
      for (const request_id of channel_ids.splice(0))
        searches.push(this.#lost.release({ request_id, messages_max: BATCH_MESSAGES_MAX, repeat }));
    };
    /** The credit does not limit a subscription's search, because it may have fallen since the server got it. */
    const messages_max = subscriber === undefined ? 1 : Number.POSITIVE_INFINITY;
    const lostReceive = (): LostReceive => ({ request_id: body.request_id, messages_max, repeat });
    const onDelivery = (reply: unknown, channel = 0): number => {
      const leases = isReceiveReply(reply) ? toLeases(reply) : [];
      if (leases.length === 0) return 0;
      // A repeated request with this id finds the delivery that was lost.
      if (channel === 0) body.request_id = nextRequestId(body.request_id);
      else channel_ids[channel - 1] = nextRequestId(channel_ids[channel - 1] ?? '');
      missing -= leases.length;
      subscriber?.onLeases(leases, channel);
      return leases.length;
    };
    const subscription = subscriber && { credit: subscriber.credit, onDelivery, onChannels, onCredit: undefined };
    const receiving: Receiving = {
      subscription,
      max: request.max ?? 1,
      subscribed_ms: 0,
      leased_ms: began_ms,
      is_timed: false,
    };
    if (subscriber !== undefined) subscriber.subscription = subscription;
    const onRepeat = (wait_ms: number): ReceiveRequest => {
      is_repeated = true;
      releaseChannels();
      if (subscriber === undefined) return { ...body, wait_ms };
      receiving.max = Math.max(1, subscriber.credit());
      if (receiving.subscribed_ms > 0) missing = receiving.max;
      return { ...body, wait_ms, max: receiving.max };
    };
    const options = { body: first, onRepeat, repeatable: true, waitMs: request.wait_ms, signal, receiving };
    const call = subscriber === undefined ? this.#receive : { ...this.#receive, kind: FrameKind.SUBSCRIBE };
    let last: Lease[] = [];
    try {
      let reply = await this.#transport.call(call, options);
      // If the worker has fallen back to HTTP, each lost delivery needs a request of its own.
      while (mayHaveSuccessor(reply, missing)) {
        onDelivery(reply);
        receiving.max = missing;
        const next = { ...body, wait_ms: 0, max: missing };
        reply = await this.#transport.call(call, { ...options, body: next });
      }
      last = toLeases(reply);
      // Only an empty last reply from the server shows that no channel has leases.
      if (last.length > 0 || reply === NO_REPLY) releaseChannels();
      // A resumed subscription can be cancelled before its node has reached the new master, which has the lost leases.
      if (last.length === 0 && missing > 0 && signal.aborted) searches.push(this.#lost.release(lostReceive()));
      return last;
    } catch (error) {
      releaseChannels();
      if (missing > 0 || asPhxQueueError(error).outcomeUnknown) {
        if (signal.aborted) await this.#lost.release(lostReceive());
        else this.#lost.releaseLater(lostReceive());
      }
      if (!signal.aborted) throw error;
      throw abortError(signal);
    } finally {
      // The last leases could expire during the searches.
      if (signal.aborted && searches.length > 0 && last.length === 0) await Promise.all(searches);
    }
  }

  /** Makes workers ask the server about each message that they keep before they start it. */
  noteEndedMessages(): void {
    this.#settlers.ended_ms = now();
  }

  /** Makes a last search for lost deliveries, before the client closes. */
  releaseLost(): Promise<void> {
    return this.#lost.releaseWaiting();
  }

  /** Resolves once every send and settlement has its outcome. */
  async drain(): Promise<void> {
    const { ack, nack, extend, release } = this.#settlers;
    // Settlements wait for their output.
    await this.output.drain();
    await Promise.all([this.sender, ack, nack, extend, release].map((each) => each.drain()));
  }

  /**
   * Ends a receive, which a proxy may have kept open, and resolves to its leases. `earlierMs` is when it began. The node
   * refuses the repetition if the queue was created again since then.
   */
  async #repeat(
    request: ReceiveRequest & { request_id: string },
    earlierMs: number,
    timeoutMs: number,
  ): Promise<Lease[]> {
    const body = { ...request, max: 1, wait_ms: 0, cancel: true };
    const options = { body, repeatable: true, failFast: true, earlierMs, timeoutMs };
    return this.#toLeases(await this.#transport.call(this.#receive, options));
  }

  #toLeases(reply: unknown, asked_ms?: number): Lease[] {
    if (!isReceiveReply(reply)) {
      throw new PhxQueueError('bad_reply', 'the reply to a receive lacks its messages or their leases');
    }
    const { messages, lease_ms } = reply;
    const now_ms = now();
    return messages.map((json) => new Lease(this.#settlers, json, lease_ms, now_ms, asked_ms));
  }
}

function isReceiveReply(reply: unknown): reply is ReceiveReply {
  const { messages, lease_ms = 0 } = (reply ?? {}) as Partial<ReceiveReply>;
  return Array.isArray(messages) && messages.every((json) => hasReceipt(json) && lease_ms > 0);
}

/** A record formats its receipt on demand. */
function hasReceipt(json: ReceivedJson | null): boolean {
  return json instanceof ReceivedRecord || Boolean(json?.receipt);
}

/** Whether a subscription with this much credit would have continued after a reply. */
function mayHaveSuccessor(reply: unknown, credit: number): boolean {
  const messages = credit > 0 && isReceiveReply(reply) ? reply.messages : [];
  return messages.length > 0 && messages.length < credit && !messages[0]?.isolate;
}

/** Releases the messages that are not settled. It never rejects, because a lease that stays will expire. */
export async function releaseAll(leases: Iterable<Lease>): Promise<void> {
  const open = [...leases].filter(({ settlement }) => settlement === undefined);
  await Promise.allSettled(open.map((lease) => lease.settle('release')));
}

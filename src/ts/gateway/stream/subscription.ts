/**
 * The stream's side of a subscription. A SUBSCRIBE is admitted once, like a receive, and then runs a `Subscription` of the
 * store client. Each delivery is encoded, and written as a reply of its own. Once it has left, the caller's rights and
 * limits are checked again, and the subscription resumes. So at most one delivery is in flight at a time.
 *
 * | State      | Event                                                             | Next state                    |
 * |------------|-------------------------------------------------------------------|-------------------------------|
 * | admitting  | A CREDIT arrives                                                  | admitting, with its limit     |
 * |            | The route calls `run`                                             | subscribed                    |
 * | subscribed | A delivery has been written, and the checks pass                  | subscribed                    |
 * |            | A delivery cannot be encoded, or a check fails                    | failed                        |
 * |            | The `Subscription` ends, for example after CANCEL or a lost write | (end) with messages, or empty |
 * |            | The `Subscription` fails, for example without a master            | (end) with its error          |
 * | failed     | The interrupted `Subscription` ends                               | (end) with messages, or error |
 *
 * The last reply has the messages of a last delivery even after a failure, because an error would leave them leased.
 */
import { FrameKind } from '../../common/stream/stream_frames.js';
import type { Delivery } from '../../store_client/queues/receiving/received_messages.js';
import type { Subscription } from '../../store_client/queues/receiving/subscription.js';
import { invalidField } from '../api/problem.js';
import { receivedReply } from '../api/receiving/lease_routes.js';
import { admitReceive, mayBeOldWorker, readMessages } from '../api/receiving/receive.js';
import type { Answer, StreamCalls } from './calls.js';
import type { StreamExchange, SubscribeCall, SubscribeHandler } from './exchange.js';
import { HandleReply, recordsReply } from './records.js';

/** Writes a reply after which the subscription continues. */
export type WriteDelivery = (exchange: StreamExchange, answer: Answer) => void;

type State =
  | { readonly name: 'admitting'; readonly limit: number }
  | { readonly name: 'subscribed'; readonly subscription: Subscription }
  | { readonly name: 'failed'; readonly error: unknown };

/** One SUBSCRIBE, from its call to its last reply. */
export class StreamSubscription implements SubscribeHandler {
  readonly #calls: StreamCalls;
  readonly #write: WriteDelivery;
  #state: State = { name: 'admitting', limit: 0 };
  /** The handle that an earlier reply has described. */
  #known_handle: number | undefined;
  /** The delivery that is being encoded. The last reply must not overtake it. */
  #encoding: Promise<void> | undefined;

  constructor(calls: StreamCalls, write: WriteDelivery) {
    this.#calls = calls;
    this.#write = write;
  }

  raise(limit: number): void {
    const state = this.#state;
    if (state.name === 'subscribed') state.subscription.raise(limit);
    else if (state.name === 'admitting' && limit > state.limit) this.#state = { name: 'admitting', limit };
  }

  acceptChannels(count: number): void {
    if (this.#state.name === 'subscribed') this.#state.subscription.acceptChannels(count);
  }

  async run(call: SubscribeCall): Promise<unknown> {
    const { client, caller, exchange, params, body } = call;
    const { group, max, per_key, lease_ms, request_id, repeated } = body;
    if (body.cancel) throw invalidField('cancel', 'applies only to RECEIVE');
    if (body.suspects_held) throw invalidField('suspects_held', 'applies only to RECEIVE');
    const worker = admitReceive(call, params.queue, body);
    const onDelivery = (delivery: Delivery): void => this.#deliver(call, delivery);
    const subscription = client.subscribe(params.queue, {
      group,
      max,
      per_key,
      lease_ms,
      request_id,
      repeated,
      may_be_old: mayBeOldWorker(call, body),
      worker,
      onDelivery,
      checkQueue: (queue) => exchange.checkQueue(queue),
      // A client that reads no `partitions` would get such deliveries in the ordinary form, which is slower.
      joins_partitions: exchange.part.kind === FrameKind.SUBSCRIBE || exchange.part.reads_partitions === true,
    });
    this.#admit(subscription);
    const { signal } = exchange;
    if (signal.aborted) subscription.interrupt();
    else signal.addEventListener('abort', () => subscription.interrupt());
    const last = await exchange.whileWaiting(params.queue, () => subscription.run()).finally(() => this.#encoding);
    if (last !== undefined) return this.#resultOf(call, last);
    if (this.#state.name === 'failed') throw this.#state.error;
    // Messages that were leased before a revocation still go out, because an error would leave them leased.
    if (subscription.is_waiting) caller.checkKey();
    return receivedReply(call, []);
  }

  #admit(subscription: Subscription): void {
    if (this.#state.name === 'admitting') subscription.raise(this.#state.limit);
    this.#state = { name: 'subscribed', subscription };
  }

  /** Writes a delivery that is not the last, in an exchange of its own. */
  #deliver(subscribe: SubscribeCall, delivery: Delivery): void {
    const exchange = this.#calls.begin(subscribe.exchange.part);
    const write = (answer: Answer): void => {
      const count = exchange.delivers?.count ?? 0;
      const onClosed = (is_delivered: boolean): void => {
        // A write can fail before the stream learns that its connection has ended.
        if (is_delivered) this.#resume(subscribe, count);
        else subscribe.exchange.interrupt();
      };
      exchange.onClosed = onClosed;
      this.#write(exchange, answer);
    };
    const fail = (error: unknown): void => {
      exchange.close(false);
      exchange.end();
      this.#fail(error);
    };
    try {
      const { client, pubs, caller, body } = subscribe;
      const result = this.#resultOf({ client, pubs, caller, body, exchange }, delivery);
      if (result instanceof HandleReply) write(this.#calls.answerOf(exchange, result));
      else this.#encoding = result.then((value) => this.#calls.encode(exchange, value)).then(write, fail);
    } catch (error) {
      fail(error);
    }
  }

  #resultOf(
    call: Pick<SubscribeCall, 'client' | 'pubs' | 'caller' | 'body' | 'exchange'>,
    delivery: Delivery,
  ): HandleReply | Promise<object> {
    const { exchange, body } = call;
    const { waited_ms, limit, confirm, channels, channel } = delivery;
    exchange.leases = { waited_ms, limit, confirm, channels, channel };
    const takes_records = exchange.part.kind === FrameKind.SUBSCRIBE_RECORDS;
    const reply = takes_records ? recordsReply(call, delivery, body, this.#known_handle) : undefined;
    if (reply === undefined)
      return readMessages(call, delivery, body).then((messages) => receivedReply(call, messages));
    this.#known_handle = reply.fields.handle;
    return reply;
  }

  /** Each delivery has the checks and the rate limit of a receive. */
  #resume({ guard, traffic, caller, exchange }: SubscribeCall, count: number): void {
    try {
      if (exchange.signal.aborted) return;
      traffic.checkCapacity();
      exchange.checkReplyQuota();
      guard.readmit(caller);
      if (this.#state.name === 'subscribed') this.#state.subscription.resume(count);
    } catch (error) {
      this.#fail(error);
    }
  }

  #fail(error: unknown): void {
    if (this.#state.name !== 'subscribed') return;
    const { subscription } = this.#state;
    this.#state = { name: 'failed', error };
    subscription.interrupt();
  }
}

/** The kinds of message that share a queue, each with its own types. */
import { shareClass } from '../../common/copies.js';
import { argumentError } from '../base/errors.js';
import type { Decoder } from '../formats/body.js';
import type { GroupStatus } from '../formats/group_status.js';
import { copyOptions, toDedupIdOfKind } from '../sending/outgoing.js';
import type { BatchMessage, SendOptions } from '../sending/send_calls.js';
import type { SentMessage } from '../sending/send_request.js';
import type { FollowOptions } from './follow.js';
import type { Queue } from './queue.js';
import type { ScheduleInfo, ScheduleOptions } from './schedules.js';
import type { SignalOptions, SignalResult } from './signals.js';
import {
  type AbortOptions,
  type AbortResult,
  type DedupSelector,
  groupIn,
  type MessageStatus,
  type ResultOptions,
} from './status.js';
import { checkNotGenerator, type MessageHandler } from './worker_options.js';

/** Where a message can be sent: to a queue, or to a kind of one. */
export type SendTarget<Input = unknown, Body = Input, Result = unknown> =
  | Queue<Input, Body, Result>
  | MessageKind<Input, Body, Result>;

/** A kind with its handler, as `Queue.workKinds` takes it. `MessageKind.handledBy` makes one. */
export interface KindHandler {
  readonly kind: string;
  /** @internal */
  readonly queue: string;
  /** @internal */
  readonly format: Decoder<unknown>;
  /** @internal */
  readonly handler: MessageHandler<never>;
}

/**
 * The messages of one kind in a queue. Its calls are those of `Queue`, with the kind's own codec, schema and types. A
 * `dedupId` applies only among the messages of the kind.
 */
export class MessageKind<Input = unknown, Body = Input, Result = unknown> {
  /** The value of the header `phxqueue-kind`. */
  readonly name: string;
  /** @internal */
  readonly typed_queue: Queue<Input, Body, Result>;
  readonly #format: Decoder<Body>;

  /** @internal */
  constructor(name: string, typed_queue: Queue<Input, Body, Result>, format: Decoder<Body>) {
    this.#format = format;
    this.name = name;
    this.typed_queue = typed_queue;
  }

  /** Like `Queue.send`. */
  send(body: Input, options?: SendOptions): Promise<SentMessage> {
    return this.typed_queue.send(body, options);
  }

  /** Like `Queue.sendBatch`. */
  sendBatch(messages: readonly BatchMessage<Input>[], options?: Pick<SendOptions, 'signal'>): Promise<SentMessage[]> {
    return this.typed_queue.sendBatch(messages, options);
  }

  /** Like `Queue.schedule`. All kinds of a queue share the names of its schedules. */
  schedule(name: string, options: ScheduleOptions<Input>): Promise<ScheduleInfo> {
    return this.typed_queue.schedule(name, options);
  }

  /** Like `Queue.get`. */
  async get(message: string | DedupSelector): Promise<MessageStatus<Body, Result>> {
    return this.typed_queue.get(this.#select(message));
  }

  /** Like `Queue.result`. */
  async result(message: string | DedupSelector, options?: ResultOptions): Promise<Result> {
    return this.typed_queue.result(this.#select(message), options);
  }

  /** Like `Queue.follow`. */
  follow(message: string | DedupSelector, options?: FollowOptions): AsyncGenerator<GroupStatus<Result>, void> {
    return this.typed_queue.follow(this.#select(message), options);
  }

  /** Like `Queue.abort`. */
  async abort(message: string | DedupSelector, options?: AbortOptions): Promise<AbortResult<Body, Result>> {
    return this.typed_queue.abort(this.#select(message), options);
  }

  /** Like `Queue.signal`. */
  async signal(
    message: string | DedupSelector,
    name: string,
    value?: unknown,
    options?: SignalOptions,
  ): Promise<SignalResult> {
    return this.typed_queue.signal(this.#select(message), name, value, options);
  }

  /** Pairs the kind with its handler, for `Queue.workKinds`. */
  handledBy(handler: MessageHandler<Body, Result>): KindHandler {
    if (typeof handler !== 'function') throw argumentError('the argument of handledBy() must be the handler');
    checkNotGenerator('handledBy()', handler);
    return { kind: this.name, queue: this.typed_queue.name, format: this.#format, handler };
  }

  #select(message: string | DedupSelector): string | DedupSelector {
    if (typeof message === 'string' || typeof message?.dedupId !== 'string') return message;
    const { key, tenant } = copyOptions(message);
    const group = groupIn(message);
    return { dedupId: toDedupIdOfKind(this.name, message.dedupId), key, tenant, ...(group !== undefined && { group }) };
  }
}
shareClass(MessageKind, 'MessageKind');

/** Returns the queue that encodes the messages for a target. Any other value stays as it is. */
export function queueOf<Input, Body, Result>(target: SendTarget<Input, Body, Result>): Queue<Input, Body, Result> {
  return target instanceof MessageKind ? target.typed_queue : target;
}

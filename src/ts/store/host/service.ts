import { tryPromise } from '../../common/promises/try_promise.js';
import { BATCH_BYTES_MAX } from '../../common/queue_api/api_limits.js';
import { FairBudget } from '../../common/throttling/fair_budget.js';
import { PhxError } from '../../errors.js';
import { complete } from '../../protocol/complete.js';
import {
  type Addr,
  decode,
  encode,
  type Init,
  type LeaseRequest,
  type QueueTarget,
  type SendRequest,
  type SettleRequest,
} from '../../protocol/messages.js';
import { LateAttemptError } from '../../protocol/queues/change_stamp.js';
import { CheckedRecord } from '../../protocol/queues/checked_record.js';
import { QueueError } from '../../protocol/queues/errors.js';
import {
  AT_ONCE_HEADERS_MAX,
  countHeaders,
  decodeSend,
  decodeSendInTurns,
} from '../../protocol/queues/many_headers.js';
import { highestNeed, METHOD_NEEDS } from '../../protocol/queues/method_needs.js';
import {
  type MethodEntry,
  QUEUE_METHODS,
  type QueueMethod,
  type RequestOf,
  type ResponseOf,
} from '../../protocol/queues/methods.js';
import { MovedError } from '../../protocol/queues/placement.js';
import { LimitError } from '../../protocol/queues/send_limits.js';
import { RetCode, TransportResult } from '../../protocol/ret_code.js';
import { scaledBudget } from '../../replica/buffer_limits.js';
import { refusal } from '../../replica/leadership/mastership.js';
import type { RpcCaller } from '../../rpc/server/connection.js';
import type { RpcAnswer, RpcMethod, RpcServer } from '../../rpc/server/server.js';
import type {
  DirectAnswer,
  MasterRecipient,
  MasterSubscription,
  OwnStore,
} from '../../store_client/queues/connection/direct_calls.js';
import { CATALOG_GROUP } from '../cluster/catalog/state/feature.js';
import { reserveReply } from '../delivery/reply_room.js';
import { checkRequestSize, DECODED_HEADER_BYTES } from '../delivery/request_size.js';
import { type QueueContext, RefusalError } from './context.js';
import type { NamedQueues } from './named_queues.js';

/** The largest body of a Send request. It has space for the largest item of a pub, as a forwarded dead letter. */
export const SEND_BODY_BYTES_MAX = 18 * 1024 * 1024;
/** The large Send requests that a store works on at once, in all and for one queue. Every gateway may send to it. */
const SEND_LIMITS = { bytes_max: 32 * 1024 * 1024, owner_bytes_max: 16 * 1024 * 1024 };
const SMALL_SEND_BYTES_MAX = 64 * 1024;
/** A larger send is decoded and handled in different turns of the event loop. */
const ONE_TURN_SEND_BYTES_MAX = 1024 * 1024;
/** The most bytes of other messages that a view in a direct reply may keep in memory. */
const RETAINED_BYTES_MAX = 256 * 1024;

/** The part of a store's RPC server that admits and counts the calls of its own gateway. */
export type DirectServer = Pick<RpcServer, 'beginDirect' | 'endDirect' | 'failDirect'>;

/** Records the return code and the latency of a request. */
type OnAnswered = (method: string, result: number, elapsed_ms: number) => void;

/**
 * The RPC methods of named queues: decodes each request, calls its handler, and encodes the reply or the failure. Until
 * `serve` is called, requests are refused with NO_MASTER.
 */
export class QueueService {
  readonly methods: Readonly<Record<string, RpcMethod>>;
  readonly #onAnswered: OnAnswered;
  readonly #laterTurn: (() => Promise<void>) | undefined;
  readonly #sends: FairBudget<number>;
  #queues: NamedQueues | null = null;

  /** `laterTurn` waits for a turn of the event loop that has time for a long task. A simulation has no such turns. */
  constructor(onAnswered: OnAnswered = () => undefined, laterTurn?: () => Promise<void>, buffer_scale = 1) {
    this.#sends = new FairBudget(scaledBudget(SEND_LIMITS, buffer_scale));
    this.#laterTurn = laterTurn;
    this.#onAnswered = onAnswered;
    const names = Object.keys(QUEUE_METHODS) as QueueMethod[];
    this.methods = Object.fromEntries(
      names.map((method): [string, RpcMethod] => [method, (body, caller) => this.#dispatch(method, body, caller)]),
    );
  }

  serve(queues: NamedQueues): void {
    this.#queues = queues;
  }

  /** Returns the store as its own gateway calls it. `server` admits and counts those calls together with the others. */
  direct(server: DirectServer, address: Addr): OwnStore {
    return {
      address,
      leads: (target) => {
        const context = this.#queues?.context;
        return context?.options.view().store_id === target.store_id && context.leads(context.paxosGroupOf(target));
      },
      call: (method, request, onAnswer) => this.#callDirect(server, method, request, onAnswer),
      subscribe: (request, recipient) => this.#subscribe(server, complete('LeaseRequest', request), recipient),
    };
  }

  #callDirect<Method extends QueueMethod>(
    server: DirectServer,
    method: Method,
    fields: Init<RequestOf<Method>>,
    onAnswer: (answer: DirectAnswer<Method>) => void,
  ): { leave(): void } {
    const caller = server.beginDirect();
    if (typeof caller === 'number') {
      queueMicrotask(() => onAnswer(caller));
      return { leave: () => undefined };
    }
    const began_ms = performance.now();
    const entry: MethodEntry = QUEUE_METHODS[method];
    const end = (result: number, answer: DirectAnswer<Method>): void => {
      const elapsed_ms = performance.now() - began_ms;
      this.#onAnswered(method, result, entry.waits ? 0 : elapsed_ms);
      server.endDirect(method, caller, result, elapsed_ms);
      onAnswer(answer);
    };
    let target: QueueTarget | undefined;
    tryPromise(() => {
      const request = complete(entry.request, fields as object) as RequestOf<Method>;
      target = request.target;
      const size = entry.carries_messages ? carriedBytes(request as Partial<SendRequest & SettleRequest>) : 0;
      return this.#run(method, request, size, caller);
    }).then(
      (response) =>
        end(RetCode.OK, complete(entry.response, response as object, withoutLargeParent) as ResponseOf<Method>),
      (thrown: unknown) => {
        this.#noteFailure(target, thrown);
        const failure = directFailure(server, method, thrown);
        end(typeof failure === 'number' ? failure : RetCode.QUEUE, failure);
      },
    );
    return caller;
  }

  /** A subscription is admitted like a request. It does not stay one, because an idle one must not delay a shutdown. */
  #subscribe(server: DirectServer, request: LeaseRequest, recipient: MasterRecipient): MasterSubscription | undefined {
    const queues = this.#queues;
    const caller = queues === null ? RetCode.NO_MASTER : server.beginDirect();
    if (queues === null || typeof caller === 'number') return undefined;
    server.endDirect('Subscribe', caller, RetCode.OK, 0);
    return queues.subscriptions.open(queues.context.checkTarget(request.target), request, caller, {
      onDelivery: (reply, limit) => {
        this.#onAnswered('Subscribe', RetCode.OK, 0);
        recipient.onDelivery(reply, limit);
        caller.release();
      },
      onEnd(error) {
        caller.release();
        recipient.onEnd(error === undefined ? undefined : directFailure(server, 'Subscribe', error));
      },
    });
  }

  async #dispatch(method: QueueMethod, body: Uint8Array, caller: RpcCaller): Promise<RpcAnswer> {
    const began_ms = performance.now();
    let result: number = TransportResult.BAD_REQUEST;
    try {
      const answer = await this.#handle(method, body, caller).catch(failureReply);
      result = answer.result;
      return answer;
    } finally {
      const { waits }: MethodEntry = QUEUE_METHODS[method];
      this.#onAnswered(method, result, waits ? 0 : performance.now() - began_ms);
    }
  }

  async #handle<Method extends QueueMethod>(method: Method, body: Uint8Array, caller: RpcCaller): Promise<RpcAnswer> {
    const entry: MethodEntry = QUEUE_METHODS[method];
    const size = checkRequestSize(method, body);
    const has_many_headers = size - body.length > DECODED_HEADER_BYTES * AT_ONCE_HEADERS_MAX;
    const in_turns = has_many_headers ? decodeSendInTurns(body) : undefined;
    const request = (in_turns?.request ??
      (method === 'Send' ? decodeSend(body) : decode(entry.request, body))) as RequestOf<Method>;
    try {
      const response = await this.#run(method, request, size, caller, in_turns?.decodeMessages);
      return { result: RetCode.OK, body: [encode(entry.response, response as object)] };
    } catch (error) {
      this.#noteFailure(request.target, error);
      throw error;
    }
  }

  #noteFailure(target: QueueTarget | undefined, error: unknown): void {
    if (target !== undefined && error instanceof LimitError)
      this.#queues?.context.queue_limits.refused(target.queue_uid, error.limit);
  }

  /** Calls a handler within the store's limits on large sends and replies. It may throw instead of rejecting. */
  #run<Method extends QueueMethod>(
    method: Method,
    request: RequestOf<Method>,
    size: number,
    caller: RpcCaller,
    decodeMessages?: () => Promise<void>,
  ): Init<ResponseOf<Method>> | Promise<Init<ResponseOf<Method>>> {
    if (this.#queues === null) throw new RefusalError(refusal(RetCode.NO_MASTER));
    const { lists_messages, carries_messages }: MethodEntry = QUEUE_METHODS[method];
    const { context, handlers } = this.#queues;
    const target = context.checkTarget(request.target);
    checkNeeds(context, method, target, request);
    if (!lists_messages && !(carries_messages && size > SMALL_SEND_BYTES_MAX)) {
      return handlers[method](target, request, caller);
    }
    const handle = async (): Promise<Init<ResponseOf<Method>>> => handlers[method](target, request, caller);
    if (lists_messages) return reserveReply(caller, target, BATCH_BYTES_MAX).then(handle);
    if (!this.#sends.hasRoom(target.queue_uid))
      throw new QueueError('overloaded', 'the store has too many large sends in flight: try again later');
    this.#sends.charge(target.queue_uid, size);
    const turn = decodeMessages?.() ?? (size > ONE_TURN_SEND_BYTES_MAX ? this.#laterTurn?.() : undefined);
    return (turn?.then(handle) ?? handle()).finally(() => this.#sends.release(target.queue_uid, size));
  }
}

/** Throws unless the Paxos group that serves a request has the features that `QUEUE_METHODS` declares for it. */
function checkNeeds(context: QueueContext, method: QueueMethod, target: QueueTarget, request: object): void {
  const served_by = METHOD_NEEDS.get(method)?.[0]?.served_by;
  if (served_by === undefined) return;
  const paxos_group = served_by === 'catalog' ? CATALOG_GROUP : context.paxosGroupOf(target);
  const need = highestNeed(method, request, context.options.log.featureLevel(paxos_group));
  if (need === undefined) return;
  // A follower may not have applied the newest level yet, and a partition may have moved to a store with a higher one.
  // So the errors that send the caller elsewhere come first.
  context.checkMaster(paxos_group);
  if (served_by === 'partition') context.partition(target);
  context.checkFeature(paxos_group, need);
}

/** Like `checkRequestSize`, for a request that was never encoded. */
function carriedBytes({ messages = [], sends = [], settlement }: Partial<SendRequest & SettleRequest>): number {
  let bytes = 0;
  let header_count = 0;
  for (const message of messages) {
    header_count += countHeaders(message);
    if (message instanceof CheckedRecord) bytes += message.encoded.length;
    else
      bytes += message.headers.reduce((sum, { name, value }) => sum + name.length + value.length, message.body.length);
  }
  for (const { record } of sends) bytes += record.length;
  for (const { length } of settlement?.results ?? []) bytes += length;
  if (bytes <= SEND_BODY_BYTES_MAX) return bytes + DECODED_HEADER_BYTES * header_count;
  throw new QueueError('request_too_large', `a request may have ${SEND_BODY_BYTES_MAX} bytes`);
}

/** A message may be a view into a Paxos value of many megabytes, and a push holds it until the receiver answers. */
function withoutLargeParent(bytes: Uint8Array): Uint8Array {
  return bytes.buffer.byteLength - bytes.length > RETAINED_BYTES_MAX ? Buffer.from(bytes) : bytes;
}

/** A stopping store closes the client with which its handlers call other partitions. Their callers should try again. */
function retryableIfClosed(error: unknown): unknown {
  const is_closed = error instanceof PhxError && error.code === 'CLOSED';
  return is_closed ? new QueueError('unavailable', 'the store is stopping', true) : error;
}

function directFailure(server: DirectServer, method: QueueMethod, thrown: unknown): QueueError | number {
  const error = retryableIfClosed(thrown);
  if (error instanceof QueueError) return error;
  return error instanceof RefusalError ? error.refusal.code : server.failDirect(method, error);
}

function failureReply(thrown: unknown): RpcAnswer {
  const error = retryableIfClosed(thrown);
  if (error instanceof RefusalError) {
    const { code, redirect } = error.refusal;
    return { result: code, body: [encode('QueueFailure', { redirect_addr: redirect ?? undefined })] };
  }
  if (!(error instanceof QueueError)) throw error;
  const { reason, message: detail, outcome_unknown, field } = error;
  const now_ms = error instanceof LateAttemptError ? error.now_ms : undefined;
  const moved_to = error instanceof MovedError ? error.moved_to : undefined;
  const failure = { reason, detail, outcome_unknown, now_ms, field, moved_to };
  return { result: RetCode.QUEUE, body: [encode('QueueFailure', failure)] };
}

import { BATCH_BYTES_MAX } from '../../common/api_limits.js';
import { FairBudget } from '../../common/fair_budget.js';
import { decode, encode, type Init, type QueueTarget } from '../../protocol/messages.js';
import { LateAttemptError } from '../../protocol/queues/change_stamp.js';
import { QueueError } from '../../protocol/queues/errors.js';
import {
  type MethodEntry,
  QUEUE_METHODS,
  type QueueMethod,
  type RequestOf,
  type ResponseOf,
} from '../../protocol/queues/methods.js';
import { RetCode, TransportResult } from '../../protocol/ret_code.js';
import type { RpcCaller } from '../../rpc/server/connection.js';
import type { RpcAnswer, RpcMethod } from '../../rpc/server/server.js';
import { RefusalError } from './context.js';
import { reserveReply } from './master/methods/reply_room.js';
import { checkRequestSize } from './master/methods/request_size.js';
import type { NamedQueues } from './named_queues.js';

/** The largest body of a Send request. It has space for the largest item of a pub, as a forwarded dead letter. */
export const SEND_BODY_BYTES_MAX = 18 * 1024 * 1024;
/** The large Send requests that a store works on at once, in all and for one queue. Every gateway may send to it. */
const SEND_LIMITS = { bytes_max: 32 * 1024 * 1024, owner_bytes_max: 16 * 1024 * 1024 };
const SMALL_SEND_BYTES_MAX = 64 * 1024;

/** The handler of each method. It gets the checked target of the request, and throws QueueError or RefusalError. */
export type Handlers = {
  readonly [Method in QueueMethod]: (
    target: QueueTarget,
    request: RequestOf<Method>,
    caller: RpcCaller,
  ) => Init<ResponseOf<Method>> | Promise<Init<ResponseOf<Method>>>;
};

/** Records the return code and the latency of a request. */
type OnAnswered = (method: string, result: number, elapsed_ms: number) => void;

/**
 * The RPC methods of named queues: decodes each request, calls its handler, and encodes the reply or the failure. Until
 * `serve` is called, requests are refused with NO_MASTER.
 */
export class QueueService {
  readonly methods: Readonly<Record<string, RpcMethod>>;
  readonly #onAnswered: OnAnswered;
  readonly #sends = new FairBudget<number>(SEND_LIMITS);
  #queues: NamedQueues | null = null;

  constructor(onAnswered: OnAnswered = () => undefined) {
    this.#onAnswered = onAnswered;
    const names = Object.keys(QUEUE_METHODS) as QueueMethod[];
    this.methods = Object.fromEntries(
      names.map((method): [string, RpcMethod] => [method, (body, caller) => this.#dispatch(method, body, caller)]),
    );
  }

  serve(queues: NamedQueues): void {
    this.#queues = queues;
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
    const request = decode(entry.request, body) as RequestOf<Method>;
    if (this.#queues === null) return { result: RetCode.NO_MASTER, body: [] };
    const { context, handlers } = this.#queues;
    const target = context.checkTarget(request.target);
    if (entry.lists_messages) await reserveReply(caller, target, BATCH_BYTES_MAX);
    const is_large_send = entry.carries_messages && size > SMALL_SEND_BYTES_MAX;
    if (is_large_send) {
      if (!this.#sends.hasRoom(target.queue_uid))
        throw new QueueError('overloaded', 'the store has too many large sends in flight: try again later');
      this.#sends.hold(target.queue_uid, size);
    }
    try {
      const response = await handlers[method](target, request, caller);
      return { result: RetCode.OK, body: [encode(entry.response, response as object)] };
    } finally {
      if (is_large_send) this.#sends.release(target.queue_uid, size);
    }
  }
}

function failureReply(error: unknown): RpcAnswer {
  if (error instanceof RefusalError) {
    const { code, redirect } = error.refusal;
    return { result: code, body: [encode('QueueFailure', { redirect_addr: redirect ?? undefined })] };
  }
  if (!(error instanceof QueueError)) throw error;
  const { reason, message: detail, outcome_unknown, field } = error;
  const now_ms = error instanceof LateAttemptError ? error.now_ms : undefined;
  return { result: RetCode.QUEUE, body: [encode('QueueFailure', { reason, detail, outcome_unknown, now_ms, field })] };
}

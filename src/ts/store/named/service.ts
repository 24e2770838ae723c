import { decode, encode, type Init, type QueueTarget } from '../../protocol/messages.js';
import { LateAttemptError } from '../../protocol/queues/change_stamp.js';
import { QueueError } from '../../protocol/queues/errors.js';
import { QUEUE_METHODS, type QueueMethod, type RequestOf, type ResponseOf } from '../../protocol/queues/methods.js';
import { RetCode, TransportResult } from '../../protocol/ret_code.js';
import type { RpcCaller } from '../../rpc/server/connection.js';
import type { RpcAnswer, RpcMethod } from '../../rpc/server/server.js';
import { RefusalError } from './context.js';
import { checkRequestSize } from './methods/request_size.js';
import type { NamedQueues } from './named_queues.js';

/** The largest body of a Send request. It has space for the largest item of a pub, as a forwarded dead letter. */
export const SEND_BODY_BYTES_MAX = 18 * 1024 * 1024;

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
      // The latency of a watch is its waiting time, which says nothing about the store.
      const is_watch = method === 'Watch' || method === 'WatchKeys';
      this.#onAnswered(method, result, is_watch ? 0 : performance.now() - began_ms);
    }
  }

  async #handle<Method extends QueueMethod>(method: Method, body: Uint8Array, caller: RpcCaller): Promise<RpcAnswer> {
    const [request_name, response_name] = QUEUE_METHODS[method];
    checkRequestSize(method, body);
    const request = decode(request_name, body) as RequestOf<Method>;
    if (this.#queues === null) return { result: RetCode.NO_MASTER, body: [] };
    const { context, handlers } = this.#queues;
    const response = await handlers[method](context.checkTarget(request.target), request, caller);
    return { result: RetCode.OK, body: [encode(response_name, response as object)] };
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

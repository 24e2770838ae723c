/** Runs the calls of a stream, and encodes their results. */

import { tryPromise } from '../../common/promises/try_promise.js';
import { FrameKind } from '../../common/stream/stream_frames.js';
import type { FramePart } from '../../common/stream/stream_parts.js';
import { assert, errorStack } from '../../errors.js';
import { LateAttemptError } from '../../protocol/queues/change_stamp.js';
import { runRoute } from '../api/dispatch.js';
import { encodeProblem, encodeProtobuf } from '../api/encodings/protobuf.js';
import { ApiError, problemOf, retryAfterS } from '../api/problem.js';
import type { GatewayContext, RequestHead } from '../api/route.js';
import type { SchemaCompiler } from '../api/validation.js';
import { StreamExchange } from './exchange.js';
import { Handles } from './handles.js';
import { ackOnHandle, HandleReply, sendOnHandle } from './records.js';
import { CALL_ROUTES } from './routes.js';

/** The outcome of a call. */
export interface Answer {
  readonly status: number;
  readonly payload: HandleReply['payload'];
  readonly retry_after_ms?: number | undefined;
  /** The cluster's time, if the call is refused as late. */
  readonly sent_ms?: number | undefined;
  /** Set if the client reads the payload with a handle. */
  readonly fields?: HandleReply['fields'];
}

/** The calls of one stream. They have the headers, and therefore the API key, of the request that opened it. */
export class StreamCalls {
  readonly #context: GatewayContext;
  readonly #upgrade: RequestHead & SchemaCompiler;
  readonly #handles: Handles;

  /** `count` adds memory to the stream's, or removes it. */
  constructor(context: GatewayContext, upgrade: RequestHead & SchemaCompiler, count: (bytes: number) => void) {
    this.#context = context;
    this.#upgrade = upgrade;
    this.#handles = new Handles(context, count);
  }

  /** Starts to track a call or a delivery. The caller must call `end` of the result once it has the answer. */
  begin(part: FramePart): StreamExchange {
    const { traffic } = this.#context;
    return traffic.track(new StreamExchange(traffic, part, this.#handles));
  }

  /** Runs a call, and passes its answer on in a later microtask. */
  serve(exchange: StreamExchange, onAnswer: (answer: Answer) => void): void {
    const onFailure = (error: unknown): void => onAnswer(this.#failureOf(exchange, error));
    const onResult = (result: unknown): void => {
      let answer: Answer | Promise<Answer>;
      try {
        answer = result instanceof HandleReply ? this.answerOf(exchange, result) : this.encode(exchange, result);
      } catch (error) {
        answer = this.#failureOf(exchange, error);
      }
      if (answer instanceof Promise) answer.then(onAnswer, onFailure);
      else onAnswer(answer);
    };
    tryPromise(() => this.#run(exchange)).then(onResult, onFailure);
  }

  /** Counts an encoded reply. Throws ApiError if there is no room for it. */
  answerOf(exchange: StreamExchange, { payload, fields }: HandleReply): Answer {
    exchange.countReply(payload.length);
    return this.#record(exchange, { status: 200, payload, fields });
  }

  /** Encodes and counts the result of a route. Only a large one gives a promise. It throws as `answerOf` does. */
  encode(exchange: StreamExchange, result: unknown): Answer | Promise<Answer> {
    const table = exchange.payloads?.reply;
    assert(table !== undefined, 'each call that has a route has payloads');
    const toAnswer = (payload: Buffer): Answer => this.#record(exchange, { status: 200, payload });
    const encoding = encodeProtobuf(exchange, table, result);
    return encoding instanceof Promise ? encoding.then(toAnswer) : toAnswer(encoding);
  }

  #run(exchange: StreamExchange): Promise<unknown> {
    const { kind = 0, queue = '', handle } = exchange.part;
    if (handle !== undefined && kind === FrameKind.SEND_RECORDS) return sendOnHandle(this.#context, exchange, handle);
    if (handle !== undefined && kind === FrameKind.ACK_RECORDS) return ackOnHandle(this.#context, exchange, handle);
    const route = CALL_ROUTES.get(kind);
    if (route !== undefined) return runRoute(this.#context, route, this.#upgrade, exchange, { queue });
    if (kind === FrameKind.ACK_RECORDS) throw new ApiError('invalid_request', 'ACK_RECORDS needs a handle');
    throw new ApiError('route_not_found', `this server has no calls of kind ${kind}`);
  }

  #failureOf(exchange: StreamExchange, error: unknown): Answer {
    const problem = problemOf(error);
    if (problem.code === 'internal') {
      const fields = { route: this.#routeNameOf(exchange), error: errorStack(error) };
      this.#context.logger.error(fields, 'cannot handle an API request');
    }
    const retry_after_ms = problem.retryable ? 1_000 * retryAfterS(error) : undefined;
    const sent_ms = error instanceof LateAttemptError ? error.now_ms : undefined;
    const payload = encodeProblem(problem);
    exchange.leases = undefined;
    return this.#record(exchange, { status: problem.status, payload, retry_after_ms, sent_ms });
  }

  #record(exchange: StreamExchange, answer: Answer): Answer {
    const elapsed_ms = performance.now() - exchange.arrived_ms;
    this.#context.traffic.onDirectReply(this.#routeNameOf(exchange), answer.status, elapsed_ms);
    return answer;
  }

  #routeNameOf({ part: { kind = 0 } }: StreamExchange): string {
    return CALL_ROUTES.get(kind === FrameKind.ACK_RECORDS ? FrameKind.ACK : kind)?.name ?? 'other';
  }
}

/** Translates the calls of a stream into those of the route table, so that both have the same fields, rights and limits. */

import { FrameKind, STREAM_ROUTES } from '../../common/stream_frames.js';
import { PAYLOADS, type Payloads, PROBLEM } from '../../common/stream_payloads.js';
import type { FramePart, StreamVersion } from '../../common/stream_versions.js';
import type { Table } from '../../common/table_codec.js';
import { concatInTurns, mapInTurns } from '../../common/turn_budget.js';
import { errorStack } from '../../errors.js';
import type { QueueEntry } from '../../protocol/messages.js';
import { checkSameQueue } from '../../protocol/queues/change_stamp.js';
import type { NewLeases } from '../../store_client/queues/receiver.js';
import { runRoute } from '../api/dispatch.js';
import { type DecodedBody, Exchange } from '../api/exchange.js';
import { builtValue, encodeReply, weigh } from '../api/json_reply.js';
import { SUBSCRIBE_ROUTE, WATCH_ROUTE } from '../api/lease_routes.js';
import { ApiError, problemOf, retryAfterS } from '../api/problem.js';
import type { GatewayContext, RequestHead, Route } from '../api/route.js';
import { ROUTES } from '../api/routes.js';
import type { Traffic } from '../api/traffic.js';
import type { SchemaCompiler } from '../api/validation.js';

const NO_BYTES = Buffer.alloc(0);

/** The route of each kind of call. */
const JSON_ROUTES: ReadonlyMap<number, Route | undefined> = new Map(
  Object.entries(STREAM_ROUTES).map(([kind, path]) => [
    Number(kind),
    Number(kind) === FrameKind.SUBSCRIBE
      ? SUBSCRIBE_ROUTE
      : ROUTES.find(({ method, url }) => method === 'POST' && url === `/v1/queues/:queue/${path}`),
  ]),
);

/** The routes of version 2. Their schemas accept bytes as the `body` of a message. */
const PROTOBUF_ROUTES: ReadonlyMap<number, Route | undefined> = new Map(
  [...JSON_ROUTES, [FrameKind.WATCH, WATCH_ROUTE] as const].map(([kind, route]) => {
    const body = JSON.parse(JSON.stringify(route?.body, (name, schema) => (name === 'body' ? {} : schema)));
    return [kind, route && { ...route, body }];
  }),
);

/** One call on a stream, or one delivery of a subscription. It is in flight until its reply has been written or lost. */
export class StreamExchange extends Exchange {
  readonly part: FramePart;
  /** Undefined in version 1. */
  readonly payloads: Payloads | undefined;
  readonly arrived_ms = performance.now();
  /** Replaces the payload of `part`. */
  fields: object | undefined;
  /** Set once a receive has leased messages. */
  leases: NewLeases | undefined;
  /** Is called once the reply has been written or lost. */
  onClosed: (() => void) | undefined;

  constructor(traffic: Traffic, part: FramePart, version: StreamVersion) {
    super(traffic, false);
    this.part = part;
    this.payloads = version.number === 1 ? undefined : PAYLOADS[part.kind ?? 0];
    this.takes_bytes = this.payloads !== undefined;
  }

  override readonly onLeases = (leases: NewLeases): void => {
    this.leases = leases;
  };

  async readBody(bytes_max: number): Promise<Buffer> {
    const { payload = NO_BYTES } = this.part;
    this.checkLength(payload.length, bytes_max);
    this.countBody(payload.length);
    return payload;
  }

  checkQueue(queue: QueueEntry): void {
    const { age_ms } = this.part;
    if (age_ms !== undefined) checkSameQueue(queue, age_ms, this.now_ms);
  }

  override decodeBody(bytes: Buffer): DecodedBody | undefined {
    if (this.fields !== undefined) return { value: this.fields, count: 0 };
    const decoded = this.payloads?.call.decode(bytes, 'node');
    if (typeof decoded !== 'string') return decoded;
    throw new ApiError('invalid_request', `the payload of the call is invalid: ${decoded}`);
  }

  override close(is_delivered: boolean): void {
    super.close(is_delivered);
    this.onClosed?.();
  }
}

/** The outcome of a call. */
export interface Answer {
  readonly status: number;
  readonly payload: Buffer;
  readonly retry_after_ms?: number | undefined;
}

/** The calls of one stream. They have the headers, and therefore the API key, of the request that opened it. */
export class StreamCalls {
  readonly version: StreamVersion;
  readonly #context: GatewayContext;
  readonly #upgrade: RequestHead & SchemaCompiler;

  constructor(context: GatewayContext, upgrade: RequestHead & SchemaCompiler, version: StreamVersion) {
    this.version = version;
    this.#context = context;
    this.#upgrade = upgrade;
  }

  /** Starts to track a call. The caller must pass the result to `answer`, and then call its `end`. */
  begin(part: FramePart): StreamExchange {
    const { traffic } = this.#context;
    return traffic.track(new StreamExchange(traffic, part, this.version));
  }

  /** Runs a call. It never rejects. */
  async answer(exchange: StreamExchange): Promise<Answer> {
    const { logger, traffic } = this.#context;
    const { kind = 0, queue = '' } = exchange.part;
    const route = (this.version.number === 1 ? JSON_ROUTES : PROTOBUF_ROUTES).get(kind);
    const name = route?.name ?? 'other';
    let answer: Answer;
    try {
      if (route === undefined) throw new ApiError('route_not_found', `this server has no calls of kind ${kind}`);
      const result = await runRoute(this.#context, route, this.#upgrade, exchange, { queue }, route.url);
      const table = exchange.payloads?.reply;
      const payload = table ? encodeProtobuf(exchange, table, result) : encodeReply(exchange, result);
      answer = { status: 200, payload: payload instanceof Promise ? await payload : payload };
    } catch (error) {
      const problem = problemOf(error);
      if (problem.code === 'internal')
        logger.error({ route: name, error: errorStack(error) }, 'cannot handle an API request');
      const retry_after_ms = problem.retryable ? 1_000 * retryAfterS(error) : undefined;
      const payload = this.version.number === 1 ? Buffer.from(JSON.stringify(problem)) : PROBLEM.encode(problem);
      exchange.leases = undefined;
      exchange.delivers = undefined;
      answer = { status: problem.status, payload, retry_after_ms };
    }
    traffic.onStreamReply(name, answer.status, performance.now() - exchange.arrived_ms);
    return answer;
  }
}

/** Like `encodeReply`. It encodes many headers one message at a time, because protobuf merges concatenated encodings. */
function encodeProtobuf(exchange: StreamExchange, table: Table, result: unknown): Buffer | Promise<Buffer> {
  const payload = exchange.delivers?.has_many_headers ? undefined : table.encode(result);
  exchange.countReply(payload?.length ?? weigh(result));
  if (payload !== undefined) return payload;
  const { messages, ...others } = result as { messages: unknown[] };
  const encoding = mapInTurns(messages, (each) => table.encode({ messages: [builtValue(each)] }));
  return encoding.then((parts) => concatInTurns([...parts, table.encode(others)]));
}

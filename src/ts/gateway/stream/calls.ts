/** Translates the calls of a stream into those of the route table, so that both have the same fields, rights and limits. */
import { type Frame, FrameKind, STREAM_ROUTES } from '../../common/stream_frames.js';
import { errorStack } from '../../errors.js';
import type { NewLeases } from '../../store_client/queues/receiver.js';
import { runRoute } from '../api/dispatch.js';
import { Exchange } from '../api/exchange.js';
import { encodeReply } from '../api/json_reply.js';
import { SUBSCRIBE_ROUTE } from '../api/lease_routes.js';
import { ApiError, problemOf, retryAfterS } from '../api/problem.js';
import type { GatewayContext, RequestHead, Route } from '../api/route.js';
import { ROUTES } from '../api/routes.js';
import type { Traffic } from '../api/traffic.js';
import type { SchemaCompiler } from '../api/validation.js';

/** The route of each kind of call. */
const ROUTES_BY_KIND: ReadonlyMap<number, Route | undefined> = new Map(
  Object.entries(STREAM_ROUTES).map(([kind, path]) => [
    Number(kind),
    Number(kind) === FrameKind.SUBSCRIBE
      ? SUBSCRIBE_ROUTE
      : ROUTES.find(({ method, url }) => method === 'POST' && url === `/v1/queues/:queue/${path}`),
  ]),
);

/** One call on a stream. It is in flight until its reply has been written or lost. */
export class StreamExchange extends Exchange {
  readonly frame: Frame;
  readonly arrived_ms = performance.now();
  /** Set once a receive has leased messages. */
  leases: NewLeases | undefined;
  retry_after_ms = 0;

  constructor(traffic: Traffic, frame: Frame) {
    super(traffic, false);
    this.frame = frame;
  }

  override readonly onLeases = (leases: NewLeases): void => {
    this.leases = leases;
  };

  /** Whether the call may wait for messages. */
  get is_receive(): boolean {
    return this.frame.kind === FrameKind.RECEIVE || this.frame.kind === FrameKind.SUBSCRIBE;
  }

  async readBody(bytes_max: number): Promise<Buffer> {
    this.checkLength(this.frame.json.length, bytes_max);
    this.countBody(this.frame.json.length);
    return this.frame.json;
  }
}

/** The outcome of a call. */
export interface Answer {
  readonly status: number;
  readonly json: Buffer | string;
}

/** The calls of one stream. They have the headers, and therefore the API key, of the request that opened it. */
export class StreamCalls {
  readonly #context: GatewayContext;
  readonly #upgrade: RequestHead & SchemaCompiler;

  constructor(context: GatewayContext, upgrade: RequestHead & SchemaCompiler) {
    this.#context = context;
    this.#upgrade = upgrade;
  }

  /** Runs a call. It never rejects. */
  async answer(exchange: StreamExchange): Promise<Answer> {
    const { logger, traffic } = this.#context;
    const { kind, queue } = exchange.frame;
    const route = ROUTES_BY_KIND.get(kind);
    const name = route?.name ?? 'other';
    let answer: Answer;
    try {
      if (route === undefined) throw new ApiError('route_not_found', `this server has no calls of kind ${kind}`);
      const result = await runRoute(this.#context, route, this.#upgrade, exchange, { queue }, route.url);
      answer = { status: 200, json: await encodeReply(exchange, result) };
    } catch (error) {
      const problem = problemOf(error);
      if (problem.code === 'internal')
        logger.error({ route: name, error: errorStack(error) }, 'cannot handle an API request');
      if (problem.retryable) exchange.retry_after_ms = 1_000 * retryAfterS(error);
      exchange.leases = undefined;
      answer = { status: problem.status, json: JSON.stringify(problem) };
    }
    traffic.onStreamReply(name, answer.status, performance.now() - exchange.arrived_ms);
    return answer;
  }
}

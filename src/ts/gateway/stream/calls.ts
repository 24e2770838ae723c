/** Runs the calls of a stream through the routes of the HTTP API, so that both have the same fields, rights and limits. */
import type { FastifyReply, FastifyRequest } from 'fastify';
import { type Frame, FrameKind, STREAM_ROUTES } from '../../common/stream_frames.js';
import { errorStack } from '../../errors.js';
import type { NewLeases } from '../../store_client/queues/receiver.js';
import { runRoute } from '../api/dispatch.js';
import { Exchange } from '../api/exchange.js';
import { ApiError, problemOf } from '../api/problem.js';
import type { Authenticate, Call, Route } from '../api/route.js';
import type { Traffic } from '../api/traffic.js';

/** A subscription repeats receives with this wait. */
const SUBSCRIPTION_WAIT_MS = 30_000;
/** A subscription fails after this long without a master. The node may be cut off, although it answers pings. */
const MASTER_WAIT_MS = 5_000;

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
  readonly json: string;
}

/** The calls of one stream. They have the headers, and therefore the API key, of the request that opened it. */
export class StreamCalls {
  readonly #upgrade: Call;
  readonly #authenticate: Authenticate;
  /** By kind: the route, and the upgrade's request as that route should see it. */
  readonly #targets = new Map<number, { readonly route: Route; readonly request: FastifyRequest }>();

  constructor(upgrade: Call, authenticate: Authenticate) {
    this.#upgrade = upgrade;
    this.#authenticate = authenticate;
  }

  /** Runs a call. It never rejects. */
  async answer(exchange: StreamExchange): Promise<Answer> {
    const { logger, traffic } = this.#upgrade;
    let name = 'other';
    let answer: Answer;
    try {
      const { route, request } = this.#targetOf(exchange.frame.kind);
      name = route.name;
      answer = { status: 200, json: JSON.stringify(await this.#run(route, request, exchange)) };
      exchange.countReply(Buffer.byteLength(answer.json));
    } catch (error) {
      const problem = problemOf(error);
      if (problem.code === 'internal')
        logger.error({ route: name, error: errorStack(error) }, 'cannot handle an API request');
      if (problem.retryable) exchange.retry_after_ms ||= 1_000;
      exchange.leases = undefined;
      answer = { status: problem.status, json: JSON.stringify(problem) };
    }
    traffic.onStreamReply(name, answer.status, performance.now() - exchange.arrived_ms);
    return answer;
  }

  #run(route: Route, route_request: FastifyRequest, exchange: StreamExchange): Promise<unknown> {
    const request: FastifyRequest = Object.create(route_request);
    const reply: FastifyReply = Object.create(this.#upgrade.reply);
    const header = (name: string, value: unknown): FastifyReply => {
      if (name === 'retry-after') exchange.retry_after_ms = 1_000 * Number(value);
      return reply;
    };
    request.params = { queue: exchange.frame.queue };
    reply.request = request;
    reply.header = header;
    return runRoute(this.#upgrade, this.#authenticate, route, exchange, reply);
  }

  #targetOf(kind: number): { readonly route: Route; readonly request: FastifyRequest } {
    const known = this.#targets.get(kind);
    if (known !== undefined) return known;
    const url = `/v1/queues/:queue/${STREAM_ROUTES[kind]}`;
    const found = this.#upgrade.routes.find((each) => each.method === 'POST' && each.url === url);
    if (found === undefined) throw new ApiError('route_not_found', `this server has no calls of kind ${kind}`);
    const route = kind === FrameKind.SUBSCRIBE ? withoutTimeLimit(found) : found;
    const fields = {
      method: { value: 'POST' },
      url: { value: url },
      routeOptions: { value: { url, config: { route } } },
    };
    const target = { route, request: Object.create(this.#upgrade.request, fields) };
    this.#targets.set(kind, target);
    return target;
  }
}

/** Makes the receive route wait until it has messages or is interrupted. */
function withoutTimeLimit(receive: Route): Route {
  const handle = async (call: Call): Promise<unknown> => {
    Object.assign(Object(call.body), { wait_ms: SUBSCRIPTION_WAIT_MS });
    call.exchange.master_wait_ms = MASTER_WAIT_MS;
    for (;;) {
      const result = await receive.handle(call);
      if (Reflect.get(Object(result), 'messages').length > 0 || call.exchange.signal.aborted) return result;
    }
  };
  return { ...receive, handle };
}

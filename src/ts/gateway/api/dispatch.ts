/** Serves the route table: admits a request, checks its caller and its fields, runs its handler and replies. */
import type { FastifyInstance, FastifyReply, FastifyRequest } from 'fastify';
import { sendError } from './error_replies.js';
import type { Exchange } from './exchange.js';
import { measureJsonBody, parseJsonBody } from './json_body.js';
import { ApiError } from './problem.js';
import type { Authenticate, Caller, GatewayContext, Right, Route } from './route.js';
import { NO_FIELDS, parseQuery, validate } from './validation.js';

/** The default of `Route.body_bytes_max`. */
const REQUEST_BYTES_MAX = 256 * 1024;

const UNAUTHENTICATED: Caller = { may: () => false };

/** Adds the routes of the table to a Fastify scope of their own. */
export function addRoutes(scope: FastifyInstance, context: GatewayContext, authenticate: Authenticate): void {
  // `runRoute` reads the body itself, after it has checked the caller, and counts the bytes as they arrive.
  scope.removeAllContentTypeParsers();
  scope.addContentTypeParser('*', (_request, _payload, done) => done(null));

  async function serve(route: Route, request: FastifyRequest, reply: FastifyReply): Promise<void> {
    const exchange = context.traffic.begin(request.raw, reply.raw);
    try {
      const result = await runRoute(context, authenticate, route, exchange, reply);
      if (context.traffic.is_closing) reply.header('connection', 'close');
      if (result !== reply) sendResult(reply, exchange, result);
    } catch (error) {
      if (context.traffic.is_closing) reply.header('connection', 'close');
      sendError(reply, error, context.logger);
    } finally {
      exchange.end();
    }
  }

  for (const route of context.routes) {
    const handler = (request: FastifyRequest, reply: FastifyReply): void => void serve(route, request, reply);
    scope.route({ method: route.method, url: route.url, config: { route }, handler });
  }
}

/** Checks a request, reads its body and runs its handler. Resolves to the handler's result. */
export async function runRoute(
  context: GatewayContext,
  authenticate: Authenticate,
  route: Route,
  exchange: Exchange,
  reply: FastifyReply,
): Promise<unknown> {
  const { request } = reply;
  const { client, topology, peer_tls, logger, pubs, traffic, routes } = context;
  const { access } = route;
  const { params, headers } = request;
  if (traffic.is_closing) throw new ApiError('unavailable', 'the server is shutting down: use another node');
  let caller = UNAUTHENTICATED;
  if (access !== 'public') {
    traffic.checkCapacity();
    caller = await authenticate(reply);
  }
  if (route.params !== undefined) validate(request, route.params, params, 'parameter');
  const query = parseQuery(request.url, route.query ?? NO_FIELDS);
  if (route.query !== undefined || request.url.includes('?')) {
    validate(request, route.query ?? NO_FIELDS, query, 'query parameter');
  }
  if ((headers['content-encoding'] ?? 'identity') !== 'identity') {
    throw new ApiError('unsupported_media_type', 'the body must not be compressed: remove Content-Encoding');
  }
  exchange.queue = Reflect.get(params as object, 'queue') ?? '';
  exchange.may_send = access !== 'public' && access.right === 'send';
  const bytes = await exchange.readBody(route.body_bytes_max ?? REQUEST_BYTES_MAX);
  const size = route.has_raw_body === true ? bytes.length : measureJsonBody(bytes, headers);
  if (exchange.may_send) await exchange.waitToSend(size);
  else if (size > bytes.length) exchange.countBody(size - bytes.length);
  // Node.js drops a connection whose body is longer than its Content-Length. The first part must not be used.
  if (request.socket.destroyed) throw new ApiError('invalid_request', 'the connection has ended');
  const body = route.has_raw_body === true ? {} : parseJsonBody(bytes);
  if (route.body !== undefined || bytes.length > 0) validate(request, route.body ?? NO_FIELDS, body, 'field');
  // biome-ignore format: one line for each source
  return route.handle({
    client, topology, peer_tls, logger, pubs, traffic, routes,
    params, query, body, bytes, caller, exchange, request, reply,
  });
}

/** Throws ApiError `forbidden` unless the caller has a right. */
export function requireRight(caller: Caller, right: Right, queue?: string): void {
  if (caller.may(right, queue)) return;
  const needed = right === 'any' ? 'a right' : `the right "${right}"`;
  throw new ApiError('forbidden', `this request needs ${needed}${queue === undefined ? '' : ` on queue "${queue}"`}`);
}

function sendResult(reply: FastifyReply, exchange: Exchange, result: unknown): void {
  if (result === undefined) {
    reply.code(204).send();
  } else if (typeof result === 'string' || result instanceof Uint8Array) {
    exchange.count(result.length);
    reply.send(result);
  } else {
    // Node.js would join a string with the head of the reply, and then encode it into a buffer of three times its size.
    const bytes = Buffer.from(JSON.stringify(result));
    exchange.countReply(bytes.length);
    reply.header('content-type', 'application/json; charset=utf-8').send(bytes);
  }
}

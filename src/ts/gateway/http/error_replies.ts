/** Answers every failure with a problem document, including those that Node.js and Fastify detect. */
import type { ServerResponse } from 'node:http';
import type { Duplex } from 'node:stream';
import type { FastifyReply, FastifyRequest } from 'fastify';
import type { Logger } from '../../common/diagnostics/logger.js';
import { PROTOBUF_TYPE } from '../../common/stream/stream_payloads.js';
import { errorStack } from '../../errors.js';
import { LateAttemptError } from '../../protocol/queues/change_stamp.js';
import { encodeProblem } from '../api/encodings/protobuf.js';
import { ApiError, PROBLEM_TYPE, problemOf, retryAfterS } from '../api/problem.js';
import { payloadsOf } from './encodings.js';

const METHODS = ['GET', 'HEAD', 'PUT', 'POST', 'PATCH', 'DELETE'] as const;
/** How much of an unknown path an error repeats. */
const SHOWN_PATH_LENGTH_MAX = 200;

/** Replies with the problem document for a caught value, and logs the value if it is unexpected. */
export function sendError(reply: FastifyReply, error: unknown, logger: Logger): void {
  const problem = problemOf(fromFastify(error));
  if (problem.code === 'internal') {
    const { method, routeOptions } = reply.request;
    logger.error({ method, route: routeOptions.url, error: errorStack(error) }, 'cannot handle an API request');
  }
  if (problem.retryable) reply.header('retry-after', retryAfterS(error));
  if (error instanceof LateAttemptError) reply.header('phxqueue-time', error.now_ms);
  if (problem.code === 'unauthorized') reply.header('www-authenticate', 'Bearer');
  reply.code(problem.status);
  if (payloadsOf(reply.request) === undefined) reply.header('content-type', PROBLEM_TYPE).send(JSON.stringify(problem));
  else reply.header('content-type', PROTOBUF_TYPE).send(encodeProblem(problem));
}

/** Returns the error for a request that matches no route. Sets the header `Allow` if only the method is wrong. */
export function unknownRoute({ server, method, url }: FastifyRequest, reply: FastifyReply): ApiError {
  const [path = ''] = url.split('?');
  const shown = path.slice(0, SHOWN_PATH_LENGTH_MAX);
  const allowed = METHODS.filter((each) => server.findRoute({ method: each, url: path }) !== null).join(', ');
  if (allowed === '') return new ApiError('route_not_found', `there is no route ${shown}: see /v1/openapi.json`);
  reply.header('allow', allowed);
  return new ApiError('method_not_allowed', `${shown} does not support ${method}: use ${allowed}`);
}

/** Answers a request that is not valid HTTP or arrives too slowly, and closes its connection. */
export function refuseConnection({ code }: { readonly code?: string }, socket: Duplex): void {
  if (socket.writable && code !== 'ECONNRESET') {
    // The client takes this for the reply to its oldest unanswered request, which may be complete and running.
    const unanswered: ServerResponse | null | undefined = Reflect.get(socket, '_httpMessage');
    const problem = { ...problemOf(connectionError(code)), outcome_unknown: unanswered?.req.complete === true };
    const body = JSON.stringify(problem);
    const headers = `Content-Type: ${PROBLEM_TYPE}\r\nContent-Length: ${body.length}\r\nConnection: close`;
    socket.write(`HTTP/1.1 ${problem.status} ${problem.title}\r\n${headers}\r\n\r\n${body}`);
  }
  socket.destroy();
}

function connectionError(code: string | undefined): ApiError {
  if (code === 'ERR_HTTP_REQUEST_TIMEOUT') return new ApiError('request_timeout', 'the request arrived too slowly');
  if (code === 'HPE_HEADER_OVERFLOW') return new ApiError('headers_too_large', 'the URL and headers are too large');
  return new ApiError('invalid_request', 'the request is not valid HTTP/1.1: check that Content-Length counts bytes');
}

function fromFastify(error: unknown): unknown {
  if (!(error instanceof Error && 'statusCode' in error && Number(error.statusCode) < 500)) return error;
  if (error.statusCode === 415) return new ApiError('unsupported_media_type', 'the Content-Type is not supported');
  return new ApiError('invalid_request', error.message.slice(0, SHOWN_PATH_LENGTH_MAX));
}

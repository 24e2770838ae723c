/**
 * Recognizes a send in the first bytes of a request, so that a busy gateway can refuse it without the cost of its HTTP
 * server. Nothing here admits a request: a send that gets its turn is parsed and checked like any other.
 */
import { node_http } from '../../../common/net/node_http.js';
import { PROBLEM, PROTOBUF_TYPE } from '../../../common/stream/stream_payloads.js';
import { ApiError, PROBLEM_TYPE, problemOf, retryAfterS } from '../../api/problem.js';

/** The head of a request must end within this many bytes. */
const SEARCHED_BYTES_MAX = 16 * 1024;
const HEAD_END = Buffer.from('\r\n\r\n');
/** A well-formed head. Any other is left to the HTTP server, so that the two never disagree about a request's end. */
const HEAD = /^POST \/[!-~]* HTTP\/1\.[01]\r\n(?:[\w-]+:[^\r\n]*\r\n)*\r\n/;
const LENGTH = /\ncontent-length: *(\d{1,7})\r/i;
/** After these, the length of the request is in doubt. */
const OTHER_FRAMING = /\n(?:transfer-encoding:|expect:|content-length:.*\ncontent-length:)/is;
const LAST_REQUEST = / HTTP\/1\.0\r|\nconnection:[^\r]*close/i;
const API_SEND = /^POST \/v1\/queues\/([^/ ]+)\/(send|messages)[ ?]/;
const PROTOBUF_BODY = /\ncontent-type: *application\/(?:x-)?protobuf/i;

/** The error of a send for which the gateway has no CPU time. */
export const NO_CPU_TIME = new ApiError(
  'overloaded',
  'the server gets sends faster than its CPU can handle them: send more slowly, or try again later',
);

/** An encoded reply, with its labels in the metrics. */
export interface Refusal {
  readonly route: string;
  readonly status: number;
  readonly keeping_open: Buffer;
  readonly closing: Buffer;
}

/** The queue of a send, and the reply that would refuse it. */
export interface SendTarget {
  readonly queue: string;
  readonly refusal: Refusal;
}

/** Recognizes the sends of one protocol. `read` has the head and the beginning of the body. */
export type SendMatcher = (head: string, read: Buffer) => SendTarget | undefined;

/** What the first bytes of a send say. */
export interface UnparsedSend {
  readonly target: SendTarget;
  /** The size of the head and the body, or Infinity if the head does not state it. */
  readonly bytes: number;
  /** Whether a refusal must close the connection. */
  readonly is_last: boolean;
}

/** Returns the send with which a read begins, unless further requests are pipelined behind it. */
export function peekSend(read: Buffer, matchers: readonly SendMatcher[]): UnparsedSend | undefined {
  const head_bytes = read.indexOf(HEAD_END) + HEAD_END.length;
  if (head_bytes > SEARCHED_BYTES_MAX) return undefined;
  const head = read.toString('latin1', 0, head_bytes);
  if (!HEAD.test(head)) return undefined;
  let target: SendTarget | undefined;
  for (const match of matchers) target ??= match(head, read);
  if (target === undefined) return undefined;
  const length = OTHER_FRAMING.test(head) ? undefined : LENGTH.exec(head)?.[1];
  const bytes = head.length + Number(length ?? Infinity);
  return read.length > bytes ? undefined : { target, bytes, is_last: length === undefined || LAST_REQUEST.test(head) };
}

/** Encodes a reply once, for all refusals of a route. */
export function encodeRefusal(route: string, status: number, headers: readonly string[], body: Uint8Array): Refusal {
  const lines = [`HTTP/1.1 ${status} ${node_http.STATUS_CODES[status]}`, ...headers, `content-length: ${body.length}`];
  const encode = (connection: string): Buffer =>
    Buffer.concat([Buffer.from(`${lines.join('\r\n')}\r\nconnection: ${connection}\r\n\r\n`), body]);
  return { route, status, keeping_open: encode('keep-alive'), closing: encode('close') };
}

function apiRefusal(route: string, media_type: string): Refusal {
  const problem = problemOf(NO_CPU_TIME);
  const body = media_type === PROTOBUF_TYPE ? PROBLEM.encode(problem) : Buffer.from(JSON.stringify(problem));
  const headers = [`content-type: ${media_type}`, `retry-after: ${retryAfterS(NO_CPU_TIME)}`];
  return encodeRefusal(route, problem.status, headers, body);
}

const REFUSALS = {
  raw: apiRefusal('sendRaw', PROBLEM_TYPE),
  json: apiRefusal('sendMessages', PROBLEM_TYPE),
  protobuf: apiRefusal('sendMessages', PROTOBUF_TYPE),
} as const;

/** The {@link SendMatcher} of the HTTP API. */
export function matchApiSend(head: string): SendTarget | undefined {
  const match = API_SEND.exec(head);
  if (match === null) return undefined;
  const queue = match[1] ?? '';
  if (match[2] === 'send') return { queue, refusal: REFUSALS.raw };
  return { queue, refusal: PROTOBUF_BODY.test(head) ? REFUSALS.protobuf : REFUSALS.json };
}

/** The replies to requests that never reach a method. docs/from-files/wire-protocol.md lists them. */
import { RetCode, TransportResult } from '../../protocol/ret_code.js';
import type { UnreadableRequest } from './http/request_head.js';

/** The HTTP status and the return code with which the server refuses a request. */
export interface Refusal {
  readonly status: 200 | 400 | 403 | 404 | 405 | 408 | 417 | 431;
  readonly result: number;
  /** Whether the server stops reading the connection and closes it after the reply. */
  readonly closes?: boolean;
  /** The problem, for the log. */
  readonly reason?: string;
}

// BROKEN is the RPC layer's general failure code, -1. The next two refusals leave the connection open.
export const NO_SUCH_METHOD: Refusal = { status: 404, result: TransportResult.BROKEN };
export const NOT_A_POST: Refusal = { status: 405, result: TransportResult.BROKEN };
export const UNSUPPORTED_EXPECT: Refusal = { status: 417, result: TransportResult.BAD_REQUEST };
export const TOO_SLOW: Refusal = {
  status: 408,
  result: TransportResult.SOCKET_TIMEOUT,
  closes: true,
  reason: 'the request did not arrive in time',
};
export const NOT_PRIVILEGED: Refusal = {
  status: 403,
  result: TransportResult.BROKEN,
  reason: "this method needs a node's or gateway's certificate",
};
/** Any web page can make a browser post to a loopback port. Only browsers send an Origin header. */
export const FROM_A_BROWSER: Refusal = { ...NOT_PRIVILEGED, reason: 'a web page must not call this port' };
export const OVERLOAD: Refusal = { status: 200, result: RetCode.PROPOSE_FAST_REJECT };
export const TOO_MANY_CONNECTIONS: Refusal = { ...OVERLOAD, closes: true };

/** Returns the refusal for bytes that are not valid HTTP. */
export function unreadable({ status, message: reason }: UnreadableRequest): Refusal {
  return { status, result: TransportResult.BAD_REQUEST, closes: true, reason };
}

/** What requests are answered that never get to a method. docs/wire-format.md has a table of them. */
import { RetCode, TransportResult } from '../../protocol/ret_code.js';
import type { UnreadableRequest } from './http/request_head.js';

export interface Refusal {
  readonly status: 200 | 400 | 404 | 405 | 408 | 417 | 431;
  readonly result: number;
  /** Nothing more is read of the connection. */
  readonly closes?: boolean;
  /** What is refused, for the log; without it the URI is named. */
  readonly reason?: string;
}

export const NO_SUCH_METHOD: Refusal = { status: 404, result: TransportResult.BROKEN };
export const NOT_A_POST: Refusal = { status: 405, result: TransportResult.BROKEN };
export const NO_SUCH_EXPECTATION: Refusal = { status: 417, result: TransportResult.BAD_REQUEST };
export const TOO_SLOW: Refusal = {
  status: 408,
  result: TransportResult.SOCKET_TIMEOUT,
  closes: true,
  reason: 'a request that did not come in time',
};
export const OVERLOAD: Refusal = { status: 200, result: RetCode.PROPOSE_FAST_REJECT };
export const NO_CONNECTION_FREE: Refusal = { ...OVERLOAD, closes: true };

export function unreadable({ status, message: reason }: UnreadableRequest): Refusal {
  return { status, result: TransportResult.BAD_REQUEST, closes: true, reason };
}

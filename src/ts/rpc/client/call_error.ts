/** What the errors of the clients' calls have in common: the return code, and whether the call may have been carried out. */
import { type ErrorCode, PhxError } from '../../errors.js';
import { RetCode, TransportResult } from '../../protocol/ret_code.js';

/** The names of the errors that every service may answer with. */
export const SERVICE_CODES: readonly (readonly [number, ErrorCode])[] = [
  [RetCode.NOT_MASTER, 'NOT_MASTER'],
  [RetCode.NO_MASTER, 'NO_MASTER'],
  [RetCode.SIZE_TOO_LARGE, 'SIZE_TOO_LARGE'],
  [RetCode.PROPOSE_TIMEOUT, 'PROPOSE_TIMEOUT'],
  [RetCode.PROPOSE_FAST_REJECT, 'PROPOSE_FAST_REJECT'],
  [RetCode.RANGE_TOPIC, 'CONFIG'],
];

const RETRYABLE: ReadonlySet<ErrorCode> = new Set([
  'NOT_MASTER',
  'NO_MASTER',
  'PROPOSE_TIMEOUT',
  'PROPOSE_FAST_REJECT',
  'RPC_CONNECT',
  'RPC_IO',
  'RPC_TIMEOUT',
]);

/** Details of a failed call. */
export interface CallErrorOptions {
  /** The name of the error; by default the one that belongs to `ret`. */
  readonly code?: ErrorCode;
  /** Whether the call may nevertheless have been carried out. */
  readonly outcome_unknown?: boolean;
  readonly cause?: unknown;
}

/** What is known of a call that got no answer; `cause` is what the RPC client threw. */
export function noReplyDetails(cause: PhxError): { readonly ret: number; readonly options: CallErrorOptions } {
  const ret = cause.code === 'RPC_TIMEOUT' ? TransportResult.SOCKET_TIMEOUT : RetCode.SYS;
  const outcome_unknown = cause.code !== 'RPC_CONNECT' && cause.code !== 'CONFIG';
  return { ret, options: { code: cause.code, outcome_unknown, cause } };
}

/** A call that did not succeed. `ret` is the return code of the wire protocol. */
export abstract class CallError extends PhxError {
  readonly ret: number;
  readonly outcome_unknown: boolean;

  protected constructor(ret: number, code: ErrorCode, message: string, { outcome_unknown, cause }: CallErrorOptions) {
    super(code, message, { retryable: RETRYABLE.has(code), cause });
    this.ret = ret;
    this.outcome_unknown = outcome_unknown ?? false;
  }

  /** Return codes after which a wait helps, for a short time such as a change of master takes: nothing was done. */
  protected abstract get passing_codes(): ReadonlySet<number>;

  /** Whether the same call may be tried again after a short wait: nothing was done. */
  get passing(): boolean {
    return !this.outcome_unknown && (this.code === 'RPC_CONNECT' || this.passing_codes.has(this.ret));
  }
}

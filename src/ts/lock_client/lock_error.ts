import type { ErrorCode, PhxError } from '../errors.js';
import { RetCode, retCodeName, TransportResult } from '../protocol/ret_code.js';
import { CallError, type CallErrorOptions, noReplyDetails, SERVICE_CODES } from '../rpc/client/call_error.js';

const CODES: ReadonlyMap<number, ErrorCode> = new Map<number, ErrorCode>([
  ...SERVICE_CODES,
  [RetCode.RANGE_LOCK, 'CONFIG'],
]);

/** Answers after which nobody knows whether the call was carried out. */
const UNKNOWN: ReadonlySet<number> = new Set([RetCode.SYS, RetCode.PROPOSE, RetCode.PROPOSE_TIMEOUT]);
/** Answers of servers that did nothing, and soon may. */
const PASSING: ReadonlySet<number> = new Set([
  RetCode.NOT_MASTER,
  RetCode.NO_MASTER,
  RetCode.SVR_BLOCK,
  RetCode.PROPOSE_FAST_REJECT,
]);

/**
 * A call of the lock servers that did not succeed. `ret` is the return code of the wire protocol. `outcome_unknown` false: it
 * was certainly not carried out. True: it may have been, or may still be.
 */
export class LockError extends CallError {
  constructor(ret: number, message: string, options: CallErrorOptions = {}) {
    super(ret, options.code ?? CODES.get(ret) ?? 'RPC_RESULT', message, options);
    this.name = 'LockError';
  }

  /** The error of an answer. */
  static ofAnswer(ret: number, what: string): LockError {
    const message = `${what} was answered with ${ret} (${retCodeName(ret)})`;
    return new LockError(ret, message, { outcome_unknown: UNKNOWN.has(ret) });
  }

  /** The error of a call that got no answer; `cause` is what the RPC client threw. */
  static ofNoAnswer(cause: PhxError): LockError {
    const { ret, options } = noReplyDetails(cause);
    return new LockError(ret, cause.message, options);
  }

  /** The error of a call that reached its time limit and may still be carried out. */
  static ofTimeout(what: string, timeout_ms: number): LockError {
    const options = { code: 'RPC_TIMEOUT', outcome_unknown: true } as const;
    return new LockError(TransportResult.SOCKET_TIMEOUT, `${what} did not end within ${timeout_ms} ms`, options);
  }

  protected override get passing_codes(): ReadonlySet<number> {
    return PASSING;
  }
}

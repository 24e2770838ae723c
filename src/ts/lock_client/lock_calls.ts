/** The methods of the lock servers, at whoever leads the key. */

import { Backoff, type BackoffLimits, pause } from '../common/backoff.js';
import { PhxError } from '../errors.js';
import { type Addr, decode, encode, type LockInfo, type StringInfo } from '../protocol/messages.js';
import { RetCode } from '../protocol/ret_code.js';
import type { RpcReply } from '../rpc/client/call.js';
import { isExpired, type MasterClient } from '../rpc/client/master_client.js';
import { LockError } from './lock_error.js';

/** Waits between two rounds of tries while a key has no master. */
const FAILOVER_BACKOFF: BackoffLimits = { first_ms: 20, longest_ms: 300 };
/** A lease that never ends, and the version that any record has. */
export const FOREVER = 0xffff_ffff_ffff_ffffn;
export const ANY_VERSION = 0xffff_ffff_ffff_ffffn;

/** The lock servers, by the configuration. */
export interface LockRoute {
  readonly topic_id: number;
  readonly lock_id: number;
  readonly addrs: readonly Addr[];
}

/** How far a call may go. */
export interface CallLimits {
  readonly signal?: AbortSignal;
  /** How long it may take altogether, in milliseconds; waiting for a master included. Infinity: no limit. */
  readonly timeout_ms: number;
}

/** What a write came to: `version` is that of the record written, 0n where none was. */
export interface WriteResult {
  readonly ret: number;
  readonly version: bigint;
}

/** A write, and the record that it sends. */
interface Write extends Pick<Call, 'method' | 'key' | 'encodeFor'> {
  /** The version that the record must have. */
  readonly expected: bigint;
  /** The value or client id that the key has afterwards; null if the write removes the key. */
  readonly value: Uint8Array | null;
  /** Default false. */
  readonly idempotent?: boolean;
}

/** What one call needs to be made. */
interface Call {
  readonly method: string;
  readonly key: string;
  /** Whether it may be made again although it may have been carried out. */
  readonly idempotent: boolean;
  readonly encodeFor: (target: Addr) => Uint8Array;
  /** Answers besides OK that are results. */
  readonly results: readonly number[];
}

const LONE_SURROGATE = /\p{Surrogate}/u;
const MISSING = [RetCode.KEY_NOT_EXIST];
const REFUSED = [RetCode.VERSION_NOT_EQUAL, RetCode.ACQUIRE_LOCK_FAIL];

/** See the head of this file. All methods throw LockError. */
export class LockCalls {
  readonly #masters: Pick<MasterClient, 'call'>;
  #route: LockRoute;
  /** Who answered last: keys of one Paxos group have one master, and often there is only one. */
  #guess: Addr | undefined;
  /** Whether the last reply came from the C++ original; undefined before the first reply. */
  #is_cpp_server: boolean | undefined;

  constructor(masters: Pick<MasterClient, 'call'>, route: LockRoute) {
    this.#masters = masters;
    this.#route = route;
  }

  /** From now on calls go to these servers. */
  use(route: LockRoute): void {
    this.#route = route;
    this.#guess = undefined;
  }

  /** Null if the key is not there. */
  async getString(key: string, limits: CallLimits): Promise<StringInfo | null> {
    const encodeFor = (target: Addr): Uint8Array =>
      encode('GetStringRequest', { key: wireKey(key), ...this.#head(target) });
    const call = { method: 'GetString', key, idempotent: true, encodeFor, results: MISSING };
    const { result, body } = await this.#call(call, limits);
    return result === RetCode.OK ? (decode('GetStringResponse', body).string_info ?? null) : null;
  }

  /** Null if the key is not there. */
  async getLockInfo(lock_key: string, limits: CallLimits): Promise<LockInfo | null> {
    const encodeFor = (target: Addr): Uint8Array =>
      encode('GetLockInfoRequest', { lock_key: wireKey(lock_key), ...this.#head(target) });
    const call = { method: 'GetLockInfo', key: lock_key, idempotent: true, encodeFor, results: MISSING };
    const { result, body } = await this.#call(call, limits);
    return result === RetCode.OK ? (decode('GetLockInfoResponse', body).lock_info ?? null) : null;
  }

  async setString(info: StringInfo, limits: CallLimits): Promise<WriteResult> {
    const string_info = { ...info, key: wireKey(info.key) };
    const encodeFor = (target: Addr): Uint8Array =>
      encode('SetStringRequest', { string_info, exact: true, ...this.#head(target) });
    const { key, version: expected, value } = string_info;
    return this.#write({ method: 'SetString', key, encodeFor, expected, value }, limits);
  }

  async deleteString(key: string, version: bigint, limits: CallLimits): Promise<WriteResult> {
    const encodeFor = (target: Addr): Uint8Array =>
      encode('DeleteStringRequest', {
        string_key_info: { key: wireKey(key), version },
        exact: true,
        ...this.#head(target),
      });
    return this.#write({ method: 'DeleteString', key, encodeFor, expected: version, value: null }, limits);
  }

  async acquireLock(info: LockInfo, limits: CallLimits): Promise<WriteResult> {
    const lock_info = { ...info, lock_key: wireKey(info.lock_key) };
    const encodeFor = (target: Addr): Uint8Array =>
      encode('AcquireLockRequest', { lock_info, exact: true, ...this.#head(target) });
    const { lock_key: key, version: expected, client_id, lease_time_ms } = lock_info;
    const is_release = lease_time_ms === 0n;
    const value = is_release ? null : Buffer.from(client_id);
    // A repeated release cannot remove a later holder's lock: that record has another version.
    return this.#write({ method: 'AcquireLock', key, encodeFor, expected, value, idempotent: is_release }, limits);
  }

  #head(target: Addr) {
    const { topic_id, lock_id } = this.#route;
    const { ip, port, paxos_port } = target;
    return { topic_id, lock_id, master_addr: { ip, port, paxos_port } };
  }

  async #write(write: Write, limits: CallLimits): Promise<WriteResult> {
    const { method, key, encodeFor, expected, value, idempotent = false } = write;
    const until_ms = performance.now() + limits.timeout_ms;
    const remaining = (): CallLimits => ({ ...limits, timeout_ms: until_ms - performance.now() });
    // The C++ original accepts any expected version for a missing key.
    if (this.#is_cpp_server !== false && expected !== 0n && expected !== ANY_VERSION) {
      if ((await this.getString(key, limits)) === null) return { ret: RetCode.VERSION_NOT_EQUAL, version: 0n };
    }
    const { result, body } = await this.#call({ method, key, encodeFor, idempotent, results: REFUSED }, remaining());
    const { version } = decode('AcquireLockResponse', body);
    if (result !== RetCode.OK || version !== 0n || value === null) return { ret: result, version };
    return this.#readVersion(method, key, value, remaining());
  }

  /** Reads the version of a write that succeeded, for the C++ original, whose replies lack it. */
  async #readVersion(method: string, key: string, value: Uint8Array, limits: CallLimits): Promise<WriteResult> {
    const done = `${method} of ${JSON.stringify(key)} was carried out, but its version`;
    let record: StringInfo | null;
    try {
      record = await this.getString(key, limits);
    } catch (cause) {
      if (!(cause instanceof LockError)) throw cause;
      const options = { code: cause.code, outcome_unknown: true, cause };
      throw new LockError(cause.ret, `${done} could not be read: ${cause.message}`, options);
    }
    if (record !== null && Buffer.compare(record.value, value) === 0)
      return { ret: RetCode.OK, version: record.version };
    // The lock has been lost already.
    if (method === 'AcquireLock') return { ret: RetCode.VERSION_NOT_EQUAL, version: 0n };
    const message = `${done} is unknown: the key has changed again, and C++ lock servers do not return versions`;
    throw new LockError(RetCode.NO_IMPL, message, { code: 'UNSUPPORTED', outcome_unknown: true });
  }

  async #call(call: Call, { signal, timeout_ms }: CallLimits): Promise<RpcReply> {
    const until_ms = performance.now() + timeout_ms;
    const backoff = new Backoff(FAILOVER_BACKOFF);
    for (;;) {
      const outcome = await this.#try(call, signal, until_ms);
      if (!(outcome instanceof LockError)) return outcome;
      const again = outcome.passing || (call.idempotent && outcome.retryable);
      const wait_ms = backoff.next();
      if (!again || isExpired(until_ms - wait_ms)) throw outcome;
      await pause(wait_ms, signal);
      if (signal?.aborted === true) throw aborted(call.method, signal, false);
    }
  }

  async #try(call: Call, signal: AbortSignal | undefined, until_ms: number): Promise<RpcReply | LockError> {
    const { method, key, idempotent, encodeFor, results } = call;
    const { topic_id, lock_id, addrs } = this.#route;
    if (signal?.aborted === true) throw aborted(call.method, signal, false);
    try {
      const reply = await this.#masters.call({
        route: `${topic_id}:lock:${lock_id}:${key}`,
        candidates: addrs,
        service: 'lock',
        method,
        idempotent,
        encodeFor,
        redirectOf,
        until_ms,
        guess: this.#guess,
        signal,
      });
      this.#guess = reply.addr;
      this.#is_cpp_server = reply.is_cpp_server === true;
      if (reply.result === RetCode.OK || results.includes(reply.result)) return reply;
      return LockError.ofAnswer(reply.result, `${method} of ${JSON.stringify(key)}`);
    } catch (cause) {
      if (!(cause instanceof PhxError)) throw cause;
      if (cause.code === 'ABORTED' && signal !== undefined) throw aborted(call.method, signal, !idempotent);
      return LockError.ofNoAnswer(cause);
    }
  }
}

/** The error of a call, or of a wait, that its caller's signal ended. */
export function aborted(method: string, { reason }: AbortSignal, outcome_unknown: boolean): LockError {
  return new LockError(RetCode.SYS, `${method} was aborted`, { code: 'ABORTED', outcome_unknown, cause: reason });
}

/** All responses have the same field there. */
function redirectOf(body: Uint8Array): Addr | null {
  try {
    return decode('AcquireLockResponse', body).redirect_addr ?? null;
  } catch (cause) {
    if (cause instanceof PhxError) return null;
    throw cause;
  }
}

/** UTF-8 cannot encode a lone surrogate. Such a key is sent with the replacement characters that release 0.1.0 stored for it. */
function wireKey(key: string): string {
  return LONE_SURROGATE.test(key) ? decode('GetStringRequest', encode('GetStringRequest', { key })).key : key;
}

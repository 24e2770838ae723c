/**
 * The RPC methods of the lock service, with redirects, retries and workarounds for C++ lock servers. The service keeps
 * one versioned record per key: either a lock, or a plain value, which the protocol calls a "string".
 */

import protobuf from 'protobufjs/minimal.js';
import { Backoff, type BackoffLimits, pause } from '../common/time/backoff.js';
import { PhxError } from '../errors.js';
import { UINT64_MAX } from '../protocol/limits.js';
import { type Addr, decode, encode, type LockInfo, type StringInfo } from '../protocol/messages.js';
import { RetCode } from '../protocol/ret_code.js';
import type { RpcReply } from '../rpc/client/call.js';
import { isExpired, type MasterClient } from '../rpc/client/master_client.js';
import { LockError } from './lock_error.js';

/** Backoff between retries while a key has no master. */
const FAILOVER_BACKOFF: BackoffLimits = { first_ms: 20, longest_ms: 300 };
/** The lease time of a record that never expires. */
export const FOREVER = UINT64_MAX;
/** The expected version that matches every record. */
export const ANY_VERSION = UINT64_MAX;

/** Identifies a lock service and lists its replicas. */
export interface LockRoute {
  readonly topic_id: number;
  readonly lock_id: number;
  readonly addrs: readonly Addr[];
}

/** The abort signal and time limit of a call. */
export interface CallLimits {
  readonly signal?: AbortSignal;
  /** Total time in milliseconds, including the wait for a master. Infinity means no limit. */
  readonly timeout_ms: number;
}

/** The result of a write. `version` is the new record's version, or 0n if no record was written. */
export interface WriteResult {
  readonly ret: number;
  readonly version: bigint;
}

/** A conditional write. */
interface Write extends Pick<Call, 'method' | 'key' | 'encodeFor'> {
  /** The version that the record must have. */
  readonly expected: bigint;
  /** The value or client id that the key has afterwards; null if the write removes the key. */
  readonly value: Uint8Array | null;
  /** Default false. */
  readonly idempotent?: boolean;
}

/** One RPC call. */
interface Call {
  readonly method: string;
  readonly key: string;
  /** Whether the call is safe to retry after an unknown outcome. */
  readonly idempotent: boolean;
  readonly encodeFor: (target: Addr) => Uint8Array;
  /** Return codes other than OK that are returned to the caller instead of thrown. */
  readonly expected_codes: readonly number[];
}

const UNPAIRED_SURROGATE = /\p{Surrogate}/u;
const MISSING = [RetCode.KEY_NOT_EXIST];
const REFUSED = [RetCode.VERSION_NOT_EQUAL, RetCode.ACQUIRE_LOCK_FAIL];

/** Calls the lock servers at the master of each key. All methods throw LockError. */
export class LockCalls {
  readonly #masters: Pick<MasterClient, 'call'>;
  #route: LockRoute;
  /**
   * The replica that replied last, tried first for a new key. Keys in one Paxos group share a master, so this guess
   * often saves a redirect.
   */
  #guess: Addr | undefined;
  /** Whether the last reply came from the C++ original; undefined before the first reply. */
  #is_cpp_server: boolean | undefined;

  constructor(masters: Pick<MasterClient, 'call'>, route: LockRoute) {
    this.#masters = masters;
    this.#route = route;
  }

  /** Sends future calls to these servers. */
  use(route: LockRoute): void {
    this.#route = route;
    this.#guess = undefined;
  }

  /** Resolves to null if the key does not exist. */
  async getString(key: string, limits: CallLimits): Promise<StringInfo | null> {
    const encodeFor = (target: Addr): Uint8Array =>
      encode('GetStringRequest', { key: wireKey(key), ...this.#destination(target) });
    const call = { method: 'GetString', key, idempotent: true, encodeFor, expected_codes: MISSING };
    const { result, body } = await this.#call(call, limits);
    return result === RetCode.OK ? (decode('GetStringResponse', body).string_info ?? null) : null;
  }

  /** Resolves to null if the key does not exist. */
  async getLockInfo(lock_key: string, limits: CallLimits): Promise<LockInfo | null> {
    const encodeFor = (target: Addr): Uint8Array =>
      encode('GetLockInfoRequest', { lock_key: wireKey(lock_key), ...this.#destination(target) });
    const call = { method: 'GetLockInfo', key: lock_key, idempotent: true, encodeFor, expected_codes: MISSING };
    const { result, body } = await this.#call(call, limits);
    return result === RetCode.OK ? (decode('GetLockInfoResponse', body).lock_info ?? null) : null;
  }

  async setString(info: StringInfo, limits: CallLimits): Promise<WriteResult> {
    // Every write sets `exact`, so that a missing key compares as version 0 instead of matching any expected version.
    const string_info = { ...info, key: wireKey(info.key) };
    const encodeFor = (target: Addr): Uint8Array =>
      encode('SetStringRequest', { string_info, exact: true, ...this.#destination(target) });
    const { key, version: expected, value } = string_info;
    return this.#write({ method: 'SetString', key, encodeFor, expected, value }, limits);
  }

  async deleteString(key: string, version: bigint, limits: CallLimits): Promise<WriteResult> {
    const encodeFor = (target: Addr): Uint8Array =>
      encode('DeleteStringRequest', {
        string_key_info: { key: wireKey(key), version },
        exact: true,
        ...this.#destination(target),
      });
    return this.#write({ method: 'DeleteString', key, encodeFor, expected: version, value: null }, limits);
  }

  async acquireLock(info: LockInfo, limits: CallLimits): Promise<WriteResult> {
    const lock_info = { ...info, lock_key: wireKey(info.lock_key) };
    const encodeFor = (target: Addr): Uint8Array =>
      encode('AcquireLockRequest', { lock_info, exact: true, ...this.#destination(target) });
    const { lock_key: key, version: expected, client_id, lease_time_ms } = lock_info;
    const is_release = lease_time_ms === 0n;
    const value = is_release ? null : Buffer.from(client_id);
    // A repeated release cannot remove a later holder's lock: that record has another version.
    return this.#write({ method: 'AcquireLock', key, encodeFor, expected, value, idempotent: is_release }, limits);
  }

  #destination(target: Addr) {
    const { topic_id, lock_id } = this.#route;
    const { ip, port, paxos_port } = target;
    return { topic_id, lock_id, master_addr: { ip, port, paxos_port } };
  }

  async #write(write: Write, limits: CallLimits): Promise<WriteResult> {
    const { method, key, encodeFor, expected, value, idempotent = false } = write;
    const until_ms = performance.now() + limits.timeout_ms;
    const remaining = (): CallLimits => ({ ...limits, timeout_ms: until_ms - performance.now() });
    // The C++ original accepts any expected version for a missing key, so check first that the key exists.
    if (this.#is_cpp_server !== false && expected !== 0n && expected !== ANY_VERSION) {
      if ((await this.getString(key, limits)) === null) return { ret: RetCode.VERSION_NOT_EQUAL, version: 0n };
    }
    const { result, body } = await this.#call(
      { method, key, encodeFor, idempotent, expected_codes: REFUSED },
      remaining(),
    );
    const { version } = decode('AcquireLockResponse', body);
    if (result !== RetCode.OK || version !== 0n || value === null) return { ret: result, version };
    return this.#readVersion(method, key, value, remaining());
  }

  /** Reads the version of a write that succeeded, for the C++ original, whose replies lack it. */
  async #readVersion(method: string, key: string, value: Uint8Array, limits: CallLimits): Promise<WriteResult> {
    const done = `${method} of ${JSON.stringify(key)} succeeded, but its version`;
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
    // Another client changed the record, so the lock is already lost.
    if (method === 'AcquireLock') return { ret: RetCode.VERSION_NOT_EQUAL, version: 0n };
    const message = `${done} is unknown: the key has changed again, and C++ lock servers do not return versions`;
    throw new LockError(RetCode.NO_IMPL, message, { code: 'UNSUPPORTED', outcome_unknown: true });
  }

  async #call(call: Call, { signal, timeout_ms }: CallLimits): Promise<RpcReply> {
    const until_ms = performance.now() + timeout_ms;
    const backoff = new Backoff(FAILOVER_BACKOFF);
    for (;;) {
      const outcome = await this.#attempt(call, signal, until_ms);
      if (!(outcome instanceof LockError)) return outcome;
      const may_retry = outcome.transient || (call.idempotent && outcome.retryable);
      const wait_ms = backoff.next();
      if (!may_retry || isExpired(until_ms - wait_ms)) throw outcome;
      await pause(wait_ms, signal);
      if (signal?.aborted === true) throw abortedError(call.method, signal, false);
    }
  }

  async #attempt(call: Call, signal: AbortSignal | undefined, until_ms: number): Promise<RpcReply | LockError> {
    const { method, key, idempotent, encodeFor, expected_codes } = call;
    const { topic_id, lock_id, addrs } = this.#route;
    if (signal?.aborted === true) throw abortedError(call.method, signal, false);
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
      if (reply.result === RetCode.OK || expected_codes.includes(reply.result)) return reply;
      return LockError.ofAnswer(reply.result, `${method} of ${JSON.stringify(key)}`);
    } catch (cause) {
      if (!(cause instanceof PhxError)) throw cause;
      if (cause.code === 'ABORTED' && signal !== undefined) throw abortedError(call.method, signal, !idempotent);
      return LockError.ofNoAnswer(cause);
    }
  }
}

/** Makes the error for a call or wait that the caller aborted. */
export function abortedError(method: string, { reason }: AbortSignal, outcome_unknown: boolean): LockError {
  return new LockError(RetCode.SYS, `${method} was aborted`, { code: 'ABORTED', outcome_unknown, cause: reason });
}

/** Reads the redirect address, which has the same field number in every response. */
function redirectOf(body: Uint8Array): Addr | null {
  return decode('AcquireLockResponse', body).redirect_addr ?? null;
}

/**
 * UTF-8 cannot encode an unpaired surrogate. Release 0.1.0 stored such a key with replacement characters. The key is
 * sent in that same form, so that records written by that release can still be found.
 */
function wireKey(key: string): string {
  if (!UNPAIRED_SURROGATE.test(key)) return key;
  // `encode` would repair the text first, which gives fewer replacement characters.
  return protobuf.Reader.create(protobuf.Writer.create().string(key).finish()).string();
}

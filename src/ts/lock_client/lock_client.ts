import { randomUUID } from 'node:crypto';
import { setMaxListeners } from 'node:events';
import { hostname } from 'node:os';
import { Backoff, pause } from '../common/backoff.js';
import { NameCheck, type NamesOf, timeoutOption } from '../common/option_check.js';
import { startTimer, TIMER_MS_MAX } from '../common/timers.js';
import {
  CLIENT_OPTIONS,
  type ClientOptions,
  connectTimeoutOf,
  loadConfig,
  requireTopic,
  watchConfig,
} from '../config/client_config.js';
import type { TopicFiles } from '../config/global_config.js';
import { configError } from '../config/report.js';
import { RetCode } from '../protocol/ret_code.js';
import { RpcClient } from '../rpc/client/client.js';
import { MasterClient } from '../rpc/client/master_client.js';
import { HeldLock } from './held_lock.js';
import {
  ANY_VERSION,
  aborted,
  type CallLimits,
  FOREVER,
  LockCalls,
  type LockRoute,
  type WriteResult,
} from './lock_calls.js';
import { LockError } from './lock_error.js';

const TIMEOUT_MS = 5_000;
const WATCH_INTERVAL_MS = 1_000;
/** Shorter leases cannot be renewed in time. */
const LEASE_MIN_MS = 50;
/** Waits between two tries for a lock that another one holds, in milliseconds. */
const WAIT_FIRST_MS = 10;
const WAIT_LONGEST_MS = 500;
/** How much longer than `wait_ms` an acquisition takes at most: the last try gets so long to be answered. */
const LAST_ANSWER_MS = 1_000;

/** Settings of a lock client. */
export interface LockClientOptions extends ClientOptions {
  /** Name of the topic whose lock servers are used. Default: the only topic, which the client keeps if others are added. */
  readonly topic?: string;
  /** Which of the topic's locks; by default that with the smallest id. */
  readonly lock_id?: number;
  /** Who holds a lock, for people who look at it. Default: host name and process id. */
  readonly client_id?: string;
  /** How long a call or `close` may take altogether, in milliseconds; 0 or Infinity: no limit. Default 5,000. */
  readonly timeout_ms?: number;
}

/** How a lock is acquired. */
export interface AcquireOptions {
  /** How long others wait at most if this process dies, in milliseconds, from 50 to 2^31 - 1. */
  readonly lease_ms: number;
  /** Gives up waiting. */
  readonly signal?: AbortSignal;
  /** Gives up waiting after this time, in milliseconds, and up to a second for the last answer. Default: never. */
  readonly wait_ms?: number;
}

/** A value and what is known of it. */
export interface StoredValue {
  readonly value: Uint8Array;
  /** Of the write that it comes from; rises with each write of the key. */
  readonly version: bigint;
  /** As it was set, in milliseconds; Infinity: for ever. */
  readonly lease_ms: number;
}

/** How a value is written. */
export interface WriteOptions {
  readonly signal?: AbortSignal;
  /** After this time the key is gone, in milliseconds. Default: never. */
  readonly lease_ms?: number;
}

const OPTIONS: NamesOf<LockClientOptions> = {
  topic: true,
  lock_id: true,
  client_id: true,
  timeout_ms: true,
  ...CLIENT_OPTIONS,
};

/** The option names of each method. */
const CALL_OPTIONS = {
  acquire: { lease_ms: true, signal: true, wait_ms: true },
  tryAcquire: { lease_ms: true, signal: true },
  get: { signal: true },
  set: { lease_ms: true, signal: true },
  compareAndSwap: { lease_ms: true, signal: true },
  delete: { expected: true, signal: true },
  watch: { interval_ms: true, signal: true },
} as const;

/** Locks, and small values that are compared and swapped. Linearizable: every call sees all calls that ended before it. */
export class LockClient {
  readonly #calls: LockCalls;
  readonly #closeConnections: () => Promise<void>;
  readonly #client_id: string;
  readonly #timeout_ms: number;
  readonly #held = new Set<HeldLock>();
  /** Acquisitions that were given up: what they come to is released. */
  readonly #given_up = new Set<Promise<unknown>>();
  /** By method name. */
  readonly #option_names: ReadonlyMap<string, NameCheck>;
  /** Fires when `close` is called. */
  readonly #closing = new AbortController();
  #closed: Promise<void> | undefined;

  /** For who has connections of its own; others call `open`. `close` is called once nothing is needed of them any more. */
  constructor(
    calls: LockCalls,
    { client_id, timeout_ms, onWarning }: Pick<LockClientOptions, 'client_id' | 'timeout_ms' | 'onWarning'>,
    close: () => Promise<void> = () => Promise.resolve(),
  ) {
    this.#calls = calls;
    this.#closeConnections = close;
    this.#client_id = client_id ?? `${hostname()}-${process.pid}`;
    this.#timeout_ms = timeoutOption('timeout_ms', timeout_ms, TIMEOUT_MS, onWarning);
    this.#option_names = new Map(
      Object.entries(CALL_OPTIONS).map(([method, names]) => [
        method,
        new NameCheck(`${method} option`, names, onWarning),
      ]),
    );
    // Every waiting acquisition and every watch listens.
    setMaxListeners(0, this.#closing.signal);
  }

  /** Loads the configuration; connects when there is something to do. Throws PhxError CONFIG. */
  static async open(options: LockClientOptions): Promise<LockClient> {
    new NameCheck('LockClient option', OPTIONS, options.onWarning).check(options);
    const config = loadConfig(options);
    let files = requireTopic(config, options.topic, undefined, 'lock client');
    const route = lockRoute(files, options.lock_id);
    const client = new RpcClient({ connect_timeout_ms: connectTimeoutOf(options) });
    const calls = new LockCalls(new MasterClient(client), route);
    const watch = watchConfig(config, options, (changed) => {
      const changed_files = requireTopic(changed, options.topic, files, 'lock client');
      // Other lock servers know nothing of the held locks, so the client keeps the id that it opened with.
      calls.use(lockRoute(changed_files, route.lock_id));
      files = changed_files;
    });
    return new LockClient(calls, options, () => {
      watch?.close();
      return client.close();
    });
  }

  /**
   * Waits until the lock is free, and takes it. It is renewed until `release`. Those who wait come back again and again, up
   * to half a second apart, in no particular order. Throws LockError: ABORTED, RPC_RESULT with `ret` 10302 after `wait_ms`
   * (what is acquired nevertheless is released), and what a call fails with; if that call was carried out nevertheless, the
   * lease ends by itself.
   */
  async acquire(key: string, options: AcquireOptions): Promise<HeldLock> {
    this.#checkNames('acquire', options);
    const { wait_ms = Number.POSITIVE_INFINITY, signal, lease_ms } = options;
    const deadline_ms = performance.now() + wait_ms;
    const backoff = new Backoff({ first_ms: WAIT_FIRST_MS, longest_ms: Math.min(WAIT_LONGEST_MS, lease_ms) });
    for (;;) {
      const lock = await this.#tryWithin(deadline_ms + LAST_ANSWER_MS - performance.now(), key, options);
      if (lock instanceof HeldLock) return lock;
      const left_ms = deadline_ms - performance.now();
      if (left_ms <= 0) {
        throw new LockError(RetCode.ACQUIRE_LOCK_FAIL, `${JSON.stringify(key)} was not acquired within ${wait_ms} ms`);
      }
      await pause(Math.min(left_ms, backoff.next()), signal, this.#closing.signal);
    }
  }

  /**
   * Takes the lock if it is free, else resolves to null. Throws LockError, RPC_TIMEOUT after `timeout_ms`; a lock that the
   * servers grant later is released.
   */
  async tryAcquire(key: string, options: Omit<AcquireOptions, 'wait_ms'>): Promise<HeldLock | null> {
    this.#checkNames('tryAcquire', options);
    const lock = await this.#tryWithin(this.#timeout_ms, key, options);
    if (lock === 'late') throw LockError.ofTimeout(`AcquireLock of ${JSON.stringify(key)}`, this.#timeout_ms);
    return lock;
  }

  /** Tries once to take a lock. If a signal fires or `patience_ms` pass first, a lock that is granted later is released. */
  #tryWithin(
    patience_ms: number,
    key: string,
    { lease_ms, signal }: AcquireOptions,
  ): Promise<HeldLock | null | 'late'> {
    if (!(lease_ms >= LEASE_MIN_MS && lease_ms <= TIMER_MS_MAX)) {
      throw new LockError(RetCode.ARG, `a lease of ${lease_ms} ms is not from ${LEASE_MIN_MS} to ${TIMER_MS_MAX} ms`);
    }
    if (signal?.aborted === true) throw aborted('AcquireLock', signal, false);
    const closing = this.#closing.signal;
    if (closing.aborted) throw closed();
    let is_wanted = true;
    // The request itself is never aborted: its reply says whether there is a lock to release.
    const acquiring = this.#tryAcquire(key, lease_ms, () => is_wanted);
    return new Promise((resolve, reject) => {
      const stopWaiting = (): void => {
        clearTimeout(timer);
        signal?.removeEventListener('abort', giveUp);
        closing.removeEventListener('abort', giveUp);
      };
      const giveUp = (): void => {
        stopWaiting();
        is_wanted = false;
        const released = acquiring.then((lock) => lock?.release());
        const given_up = Promise.allSettled([released]).finally(() => this.#given_up.delete(given_up));
        this.#given_up.add(given_up);
        if (signal?.aborted === true) reject(aborted('AcquireLock', signal, false));
        else if (closing.aborted) reject(closed());
        else resolve('late');
      };
      const timer = startTimer(giveUp, patience_ms);
      signal?.addEventListener('abort', giveUp);
      closing.addEventListener('abort', giveUp);
      const settle = <T>(end: (outcome: T) => void) => {
        return (outcome: T): void => {
          // In the same step: a later abort must not release a lock that the caller has received.
          stopWaiting();
          end(outcome);
        };
      };
      acquiring.then(settle(resolve), settle(reject));
    });
  }

  async #tryAcquire(key: string, lease_ms: number, isWanted: () => boolean): Promise<HeldLock | null> {
    const owner = `${this.#client_id}/${randomUUID()}`;
    const limits = this.#limits(undefined);
    const request = { lock_key: key, client_id: owner, lease_time_ms: BigInt(Math.ceil(lease_ms)) };
    let version = 0n;
    let maybe_ours = false;
    let renewed = false;
    for (;;) {
      const began_ms = performance.now();
      const written = await this.#unlessUnknown(this.#calls.acquireLock({ ...request, version }, limits));
      if (written?.ret === RetCode.OK) {
        const is_late = performance.now() - began_ms >= lease_ms / 2;
        if (!is_late || renewed || !isWanted())
          return this.#hold({ key, owner, lease_ms, version: written.version, began_ms });
        // It took a change of master, say, and the lease counts from before that: what is left of it may be nothing.
        renewed = true;
        version = written.version;
        continue;
      }
      maybe_ours ||= written === null;
      if (!maybe_ours) return null;
      // An earlier try may have been carried out by now.
      const info = await this.#calls.getLockInfo(key, limits);
      version = info?.client_id === owner ? info.version : 0n;
      if (info !== null && info.client_id !== owner) return null;
      if (!isWanted())
        return info === null ? null : this.#hold({ key, owner, lease_ms, version, began_ms: performance.now() });
    }
  }

  /** The value of a key, null if there is none. Throws LockError. */
  async get(key: string, options: Pick<WriteOptions, 'signal'> = {}): Promise<StoredValue | null> {
    this.#checkNames('get', options);
    const info = await this.#calls.getString(key, this.#limits(options.signal));
    if (info === null) return null;
    const { value, version, lease_time_ms } = info;
    return { value, version, lease_ms: lease_time_ms === FOREVER ? Number.POSITIVE_INFINITY : Number(lease_time_ms) };
  }

  /** Sets a key, whatever it was; resolves to the new version. Throws LockError, `ret` 10302 if the key is a lock. */
  async set(key: string, value: Uint8Array | string, options: WriteOptions = {}): Promise<bigint> {
    this.#checkNames('set', options);
    const { ret, version } = await this.#set(key, value, ANY_VERSION, options);
    if (ret !== RetCode.OK) throw LockError.ofAnswer(ret, `SetString of ${JSON.stringify(key)}`);
    return version;
  }

  /**
   * Sets a key if it has this version, 0n: if it is not there. Resolves to the new version, or to null if it has another one.
   * Throws LockError.
   */
  async compareAndSwap(
    key: string,
    expected: bigint,
    value: Uint8Array | string,
    options: WriteOptions = {},
  ): Promise<bigint | null> {
    this.#checkNames('compareAndSwap', options);
    const { ret, version } = await this.#set(key, value, expected, options);
    return ret === RetCode.OK ? version : null;
  }

  /** Deletes a key, if it has the version that is given. Resolves to whether it is gone. Throws LockError. */
  async delete(key: string, options: { expected?: bigint; signal?: AbortSignal } = {}): Promise<boolean> {
    this.#checkNames('delete', options);
    const { expected = ANY_VERSION, signal } = options;
    return (await this.#calls.deleteString(key, expected, this.#limits(signal))).ret === RetCode.OK;
  }

  /**
   * The value of a key, and again each time that it was found changed; null: it is not there. It is looked at every
   * `interval_ms`, so what lasts shorter may be missed. Ends when the signal fires. Throws LockError.
   */
  async *watch(
    key: string,
    options: { readonly interval_ms?: number; readonly signal?: AbortSignal } = {},
  ): AsyncGenerator<StoredValue | null, void, undefined> {
    this.#checkNames('watch', options);
    const { interval_ms = WATCH_INTERVAL_MS, signal } = options;
    let known: bigint | null | undefined;
    while (signal?.aborted !== true) {
      const found = await this.#unlessAborted(this.get(key, signal === undefined ? {} : { signal }));
      if (found === undefined) return;
      const version = found?.version ?? null;
      if (version !== known) yield found;
      known = version;
      await pause(interval_ms, signal, this.#closing.signal);
    }
  }

  /**
   * Releases the locks that are held, and closes the connections after `timeout_ms` at the latest. Waiting acquisitions,
   * watches and later calls fail with CLOSED.
   */
  close(): Promise<void> {
    this.#closed ??= this.#close();
    return this.#closed;
  }

  async #close(): Promise<void> {
    this.#closing.abort();
    const released = Promise.allSettled([...this.#given_up, ...[...this.#held].map((lock) => lock.release())]);
    const done = new AbortController();
    await Promise.race([released, pause(this.#timeout_ms, done.signal)]);
    done.abort();
    await this.#closeConnections();
  }

  #checkNames(method: keyof typeof CALL_OPTIONS, options: object): void {
    this.#option_names.get(method)?.check(options);
  }

  #hold(made: { key: string; owner: string; lease_ms: number; version: bigint; began_ms: number }): HeldLock {
    const onEnd = (ended: HeldLock): boolean => this.#held.delete(ended);
    const lock = new HeldLock({ ...made, calls: this.#calls, timeout_ms: this.#timeout_ms, onEnd });
    this.#held.add(lock);
    return lock;
  }

  #set(key: string, value: Uint8Array | string, version: bigint, options: WriteOptions): Promise<WriteResult> {
    const { lease_ms = Number.POSITIVE_INFINITY, signal } = options;
    if (!(lease_ms >= 1)) throw new LockError(RetCode.ARG, `a lease of ${lease_ms} ms is not at least 1 ms`);
    const lease_time_ms = lease_ms > Number.MAX_SAFE_INTEGER ? FOREVER : BigInt(Math.ceil(lease_ms));
    const info = { key, version, lease_time_ms, value: typeof value === 'string' ? Buffer.from(value) : value };
    return this.#calls.setString(info, this.#limits(signal));
  }

  #limits(signal: AbortSignal | undefined): CallLimits {
    if (this.#closing.signal.aborted) throw closed();
    return { timeout_ms: this.#timeout_ms, ...(signal === undefined ? {} : { signal }) };
  }

  /** Null where nobody knows what became of a call, and asking helps. */
  async #unlessUnknown(call: Promise<WriteResult>): Promise<WriteResult | null> {
    try {
      return await call;
    } catch (error) {
      if (error instanceof LockError && error.outcome_unknown && error.retryable) return null;
      throw error;
    }
  }

  async #unlessAborted<T>(call: Promise<T>): Promise<T | undefined> {
    try {
      return await call;
    } catch (error) {
      if (error instanceof LockError && error.code === 'ABORTED') return undefined;
      throw error;
    }
  }
}

function closed(): LockError {
  return new LockError(RetCode.UNINIT, 'the lock client is closed', { code: 'CLOSED' });
}

/** The lock servers of a topic; by default those of the lock with the smallest id. Throws PhxError CONFIG. */
export function lockRoute({ info, locks: listed }: TopicFiles, lock_id?: number): LockRoute {
  const at = { file: info.lock_config_path, key: 'locks' };
  const locks = listed.toSorted((a, b) => a.lock_id - b.lock_id);
  const lock = lock_id === undefined ? locks[0] : locks.find((candidate) => candidate.lock_id === lock_id);
  if (lock === undefined) {
    throw configError(at, `has no lock ${lock_id ?? ''}`.trim(), 'list its servers there, or name another one');
  }
  return { topic_id: info.topic_id, lock_id: lock.lock_id, addrs: lock.addrs };
}

import { pause } from '../common/time/backoff.js';
import { RetCode } from '../protocol/ret_code.js';
import { isExpired } from '../rpc/client/master_client.js';
import type { LockCalls } from './lock_calls.js';
import { LockError } from './lock_error.js';

/** Fractions of the lease: the wait before a renewal, and the wait before retrying a failed renewal. */
const RENEW_AFTER = 1 / 3;
const RETRY_AFTER = 1 / 20;
/**
 * The lock counts as lost when this fraction of the lease remains. The margin gives the holder time to stop its work,
 * and allows for clock drift.
 */
const SAFETY_MARGIN = 1 / 8;

/** The state of a successful acquisition. */
export interface HeldLockOptions {
  readonly calls: LockCalls;
  readonly key: string;
  /**
   * The owner id in the lock record, which is the lock's entry on the servers. It is unique to this acquisition, even
   * within the process.
   */
  readonly owner: string;
  readonly lease_ms: number;
  readonly version: bigint;
  /** The monotonic time just before the acquisition was sent. The lease is counted from then. */
  readonly started_ms: number;
  /** Time limit of `release` including retries, in milliseconds. */
  readonly timeout_ms: number;
  /** Called when the lock is lost, or its release has ended. */
  readonly onEnd: (lock: HeldLock) => void;
}

/** A lock returned by `LockClient.acquire`. It is renewed in the background until it is released or lost. */
export class HeldLock {
  readonly key: string;
  /** The fencing token. It increases from holder to holder, so a protected resource can reject stale holders. */
  readonly token: bigint;
  readonly #options: HeldLockOptions;
  readonly #lost = new AbortController();
  /** Fires when renewal must stop, on release or loss. */
  readonly #ended = new AbortController();
  readonly #renewing: Promise<void>;
  #version: bigint;
  #held_until_ms: number;
  #timer: NodeJS.Timeout | undefined;
  #releasing: Promise<void> | null = null;

  constructor(options: HeldLockOptions) {
    this.#options = options;
    this.key = options.key;
    this.token = options.version;
    this.#version = options.version;
    this.#held_until_ms = 0;
    this.#extendLease(options.started_ms);
    this.#renewing = this.#renewLoop();
  }

  /** Fires if the lock was taken away, or shortly before the lease expires if it cannot be renewed. */
  get lost(): AbortSignal {
    return this.#lost.signal;
  }

  /** Whether this process certainly holds the lock at this moment. */
  get held(): boolean {
    return !this.#ended.signal.aborted && performance.now() < this.#held_until_ms;
  }

  /**
   * Releases the lock, or does nothing if it was lost. Other clients can acquire it once this resolves. Throws
   * LockError if no server confirms the release; the lease then expires on its own.
   */
  release(): Promise<void> {
    this.#releasing ??= this.#release().finally(() => this.#options.onEnd(this));
    return this.#releasing;
  }

  #extendLease(started_ms: number): void {
    const { lease_ms } = this.#options;
    this.#held_until_ms = started_ms + lease_ms * (1 - SAFETY_MARGIN);
    clearTimeout(this.#timer);
    const expire = (): void => this.#lose(`the lease of ${JSON.stringify(this.key)} could not be renewed`);
    this.#timer = setTimeout(expire, Math.max(0, this.#held_until_ms - performance.now()));
  }

  #lose(reason: string): void {
    if (this.#ended.signal.aborted) return;
    this.#end();
    this.#options.onEnd(this);
    this.#lost.abort(new LockError(RetCode.ACQUIRE_LOCK_FAIL, reason));
  }

  #end(): void {
    clearTimeout(this.#timer);
    this.#ended.abort();
  }

  async #renewLoop(): Promise<void> {
    const { lease_ms } = this.#options;
    const { signal } = this.#ended;
    let wait_ms = lease_ms * RENEW_AFTER;
    for (;;) {
      await pause(wait_ms, signal);
      if (signal.aborted) return;
      wait_ms = lease_ms * ((await this.#renew(signal)) ? RENEW_AFTER : RETRY_AFTER);
    }
  }

  /** Tries once to renew the lease, and returns whether that succeeded. */
  async #renew(signal: AbortSignal): Promise<boolean> {
    const { calls, lease_ms } = this.#options;
    const limits = { signal, timeout_ms: lease_ms * RENEW_AFTER };
    const started_ms = performance.now();
    try {
      const { ret, version } = await calls.acquireLock(this.#record(lease_ms), limits);
      if (ret === RetCode.OK) {
        this.#version = version;
        if (!signal.aborted) this.#extendLease(started_ms);
        return true;
      }
      // An earlier renewal whose reply was lost may have changed the version. The lock is therefore lost only if the
      // record is gone or has another owner.
      if (!(await this.#refreshVersion(limits))) this.#lose(`${JSON.stringify(this.key)} was taken away`);
    } catch (error) {
      if (!(error instanceof LockError)) throw error;
    }
    return false;
  }

  /** Reads the record's current version. Returns false if this lock has stopped owning the record. */
  async #refreshVersion(limits: { readonly signal?: AbortSignal; readonly timeout_ms: number }): Promise<boolean> {
    const { calls, key, owner } = this.#options;
    const info = await calls.getLockInfo(key, limits);
    if (info?.client_id !== owner) return false;
    this.#version = info.version;
    return true;
  }

  async #release(): Promise<void> {
    if (this.#ended.signal.aborted) return;
    this.#end();
    await this.#renewing;
    const { calls, timeout_ms } = this.#options;
    const until_ms = performance.now() + timeout_ms;
    const remaining = () => ({ timeout_ms: until_ms - performance.now() });
    do {
      const { ret } = await calls.acquireLock(this.#record(0), remaining());
      // A renewal whose reply was lost may have changed the version, so after a refusal read it and try again.
      if (ret === RetCode.OK || !(await this.#refreshVersion(remaining()))) return;
    } while (!isExpired(until_ms));
    throw LockError.ofTimeout(`the release of ${JSON.stringify(this.key)}`, timeout_ms);
  }

  #record(lease_ms: number) {
    const { key, owner } = this.#options;
    return { lock_key: key, client_id: owner, version: this.#version, lease_time_ms: BigInt(Math.ceil(lease_ms)) };
  }
}

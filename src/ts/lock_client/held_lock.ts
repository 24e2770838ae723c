/** A lock that this process holds: renewed until it is released or lost. */
import { pause } from '../common/backoff.js';
import { RetCode } from '../protocol/ret_code.js';
import { isExpired } from '../rpc/client/master_client.js';
import type { LockCalls } from './lock_calls.js';
import { LockError } from './lock_error.js';

/** A renewal begins when this part of the lease has passed, and again after this part of it where one failed. */
const RENEW_AFTER = 1 / 3;
const RETRY_AFTER = 1 / 20;
/** The lock counts as lost when this part of the lease is left: the work that it protects has to stop, and clocks differ. */
const MARGIN = 1 / 8;

/** What a `HeldLock` is made of. */
export interface HeldLockOptions {
  readonly calls: LockCalls;
  readonly key: string;
  /** Nobody else has it, not even another lock of this process. */
  readonly owner: string;
  readonly lease_ms: number;
  readonly version: bigint;
  /** Just before the acquisition left this process, on the monotonic clock. */
  readonly began_ms: number;
  /** How long the release may take altogether, in milliseconds. */
  readonly timeout_ms: number;
  /** Called when the lock is lost, or its release has ended. */
  readonly onEnd: (lock: HeldLock) => void;
}

/** See the head of this file; made by `LockClient.acquire`. */
export class HeldLock {
  readonly key: string;
  /** Rises from holder to holder: what it is handed to can refuse those that come with a lower one. */
  readonly token: bigint;
  readonly #options: HeldLockOptions;
  readonly #lost = new AbortController();
  /** Fires when nothing is to be renewed any more. */
  readonly #ended = new AbortController();
  readonly #keeping: Promise<void>;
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
    this.#granted(options.began_ms);
    this.#keeping = this.#keep();
  }

  /** Fires while the lease still runs, if it cannot be renewed: another one may have the lock soon. */
  get lost(): AbortSignal {
    return this.#lost.signal;
  }

  /** Whether this process certainly holds the lock at this moment. */
  get held(): boolean {
    return !this.#ended.signal.aborted && performance.now() < this.#held_until_ms;
  }

  /**
   * Gives the lock up; others can have it once this resolves. Does nothing if it was lost. Throws LockError if no server
   * could be told: then the lease ends by itself.
   */
  release(): Promise<void> {
    this.#releasing ??= this.#release().finally(() => this.#options.onEnd(this));
    return this.#releasing;
  }

  #granted(began_ms: number): void {
    const { lease_ms } = this.#options;
    this.#held_until_ms = began_ms + lease_ms * (1 - MARGIN);
    clearTimeout(this.#timer);
    const lapse = (): void => this.#lose(`the lease of ${JSON.stringify(this.key)} could not be renewed`);
    this.#timer = setTimeout(lapse, Math.max(0, this.#held_until_ms - performance.now()));
  }

  #lose(why: string): void {
    if (this.#ended.signal.aborted) return;
    this.#end();
    this.#options.onEnd(this);
    this.#lost.abort(new LockError(RetCode.ACQUIRE_LOCK_FAIL, why));
  }

  #end(): void {
    clearTimeout(this.#timer);
    this.#ended.abort();
  }

  async #keep(): Promise<void> {
    const { lease_ms } = this.#options;
    const { signal } = this.#ended;
    let wait_ms = lease_ms * RENEW_AFTER;
    for (;;) {
      await pause(wait_ms, signal);
      if (signal.aborted) return;
      wait_ms = lease_ms * ((await this.#renew(signal)) ? RENEW_AFTER : RETRY_AFTER);
    }
  }

  /** Whether the lease was renewed; if not, and the lock is not lost, it is worth another try. */
  async #renew(signal: AbortSignal): Promise<boolean> {
    const { calls, lease_ms } = this.#options;
    const limits = { signal, timeout_ms: lease_ms * RENEW_AFTER };
    const began_ms = performance.now();
    try {
      const { ret, version } = await calls.acquireLock(this.#record(lease_ms), limits);
      if (ret === RetCode.OK) {
        this.#version = version;
        if (!signal.aborted) this.#granted(began_ms);
        return true;
      }
      // An earlier try may have been carried out without an answer.
      if (!(await this.#findVersion(limits))) this.#lose(`${JSON.stringify(this.key)} was taken away`);
    } catch (error) {
      if (!(error instanceof LockError)) throw error;
    }
    return false;
  }

  /** Finds out which version the record has if it is still that of this lock. */
  async #findVersion(limits: { readonly signal?: AbortSignal; readonly timeout_ms: number }): Promise<boolean> {
    const { calls, key, owner } = this.#options;
    const info = await calls.getLockInfo(key, limits);
    if (info?.client_id !== owner) return false;
    this.#version = info.version;
    return true;
  }

  async #release(): Promise<void> {
    if (this.#ended.signal.aborted) return;
    this.#end();
    await this.#keeping;
    const { calls, timeout_ms } = this.#options;
    const until_ms = performance.now() + timeout_ms;
    const remaining = () => ({ timeout_ms: until_ms - performance.now() });
    do {
      const { ret } = await calls.acquireLock(this.#record(0), remaining());
      // A renewal whose reply was lost may have changed the version.
      if (ret === RetCode.OK || !(await this.#findVersion(remaining()))) return;
    } while (!isExpired(until_ms));
    throw LockError.ofTimeout(`the release of ${JSON.stringify(this.key)}`, timeout_ms);
  }

  #record(lease_ms: number) {
    const { key, owner } = this.#options;
    return { lock_key: key, client_id: owner, version: this.#version, lease_time_ms: BigInt(Math.ceil(lease_ms)) };
  }
}

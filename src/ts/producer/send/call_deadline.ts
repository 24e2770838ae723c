import { pause } from '../../common/time/backoff.js';
import { RetCode, TransportResult } from '../../protocol/ret_code.js';
import { EnqueueError } from '../../store_client/enqueue_error.js';

/** Something that a call waits for, and that must stop waiting when the call is aborted or times out. */
export interface Waiter {
  /** Fails the wait if the call's deadline has expired. */
  failIfExpired(): void;
}

/**
 * A call with a longer timeout is assumed not to expire before its item is batched. Only a slow codec would take that
 * long.
 */
const SHORT_TIMEOUT_MS = 100;

/**
 * The timeout and abort signal of a call. Calls that start together with the same timeout may share one instance. It
 * has no timer: each batch sets one from `until_ms`, so one timer serves many calls.
 */
export class CallDeadline {
  readonly timeout_ms: number;
  /** When the call started, by `performance.now()`. */
  readonly started_ms = performance.now();
  readonly signal: AbortSignal | undefined;
  /** The waits to fail when the caller aborts. */
  readonly #waiters = new Set<Waiter>();
  readonly #onAbort = (): void => {
    for (const waiter of [...this.#waiters]) waiter.failIfExpired();
  };
  #running = 0;
  readonly #listeners: (() => void)[] = [];

  constructor(timeout_ms: number, signal?: AbortSignal) {
    this.timeout_ms = timeout_ms;
    this.signal = signal;
  }

  /** When the call times out, by `performance.now()`. */
  get until_ms(): number {
    return this.started_ms + this.timeout_ms;
  }

  /**
   * Whether a call that has just started could already be expired. Unlike `expired`, this check does not read the
   * clock, which is costly.
   */
  get may_expire_soon(): boolean {
    return this.timeout_ms <= SHORT_TIMEOUT_MS || this.signal?.aborted === true;
  }

  /** Registers a call that uses this deadline. */
  begin(): void {
    this.#running += 1;
  }

  /** Unregisters a call. Returns true if it was the last one. */
  end(): boolean {
    this.#running -= 1;
    if (this.#running === 0) for (const listener of this.#listeners.splice(0)) listener();
    return this.#running === 0;
  }

  /** Resolves when every call that uses this deadline has ended. */
  ended(): Promise<void> {
    if (this.#running === 0) return Promise.resolve();
    return new Promise((resolve) => this.#listeners.push(resolve));
  }

  /** The remaining time in milliseconds. It is 0 or negative after the timeout. */
  get left_ms(): number {
    return this.until_ms - performance.now();
  }

  /** Notifies `waiter` if the caller aborts, until `unwatch` is called. */
  watch(waiter: Waiter): void {
    if (this.signal === undefined) return;
    if (this.#waiters.size === 0) this.signal.addEventListener('abort', this.#onAbort);
    this.#waiters.add(waiter);
  }

  unwatch(waiter: Waiter): void {
    if (this.#waiters.delete(waiter) && this.#waiters.size === 0) {
      this.signal?.removeEventListener('abort', this.#onAbort);
    }
  }

  /** Whether the call was aborted or has timed out. */
  get expired(): boolean {
    return this.signal?.aborted === true || this.left_ms <= 0;
  }

  /** Sleeps for `wait_ms`, or until the deadline expires if that is sooner. */
  pause(wait_ms: number): Promise<void> {
    return pause(Math.min(wait_ms, this.left_ms), this.signal);
  }

  /** Makes the error for a call whose deadline expired. */
  error(outcome_unknown: boolean): EnqueueError {
    if (this.signal?.aborted === true) {
      const cause: unknown = this.signal.reason;
      return new EnqueueError(RetCode.SYS, 'aborted by the caller', { code: 'ABORTED', outcome_unknown, cause });
    }
    const message = `not enqueued within ${this.timeout_ms} ms`;
    return new EnqueueError(TransportResult.SOCKET_TIMEOUT, message, { code: 'RPC_TIMEOUT', outcome_unknown });
  }
}

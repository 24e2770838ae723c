import { pause } from '../../common/backoff.js';
import { RetCode, TransportResult } from '../../protocol/ret_code.js';
import { EnqueueError } from '../../store_client/enqueue_error.js';

/** Something that a call waits for. */
export interface Ending {
  /** Ends if the call has to. */
  endIfOver(): void;
}

/** Longer than from the making of a limit to the sending of an item, in milliseconds, unless a codec takes its time. */
const TIGHT_MS = 100;

/**
 * How far a call may go: until its caller aborts it or its time is over. Calls that begin together share one if they may take the same
 * time. It has no timer of its own: what a call waits for looks at `until_ms`, and so one timer does for many calls.
 */
export class CallDeadline {
  readonly #timeout_ms: number;
  /** When the call began, by `performance.now()`. */
  readonly began_ms = performance.now();
  readonly signal: AbortSignal | undefined;
  /** What ends when the caller aborts the call. */
  readonly #endings = new Set<Ending>();
  readonly #onAbort = (): void => {
    for (const ending of [...this.#endings]) ending.endIfOver();
  };
  #running = 0;
  readonly #listeners: (() => void)[] = [];

  constructor(timeout_ms: number, signal?: AbortSignal) {
    this.#timeout_ms = timeout_ms;
    this.signal = signal;
  }

  /** When its time is over, by `performance.now()`. */
  get until_ms(): number {
    return this.began_ms + this.#timeout_ms;
  }

  /** Whether a call that has just begun may be over already. Looks at no clock: that would take a good part of the call's time. */
  get is_tight(): boolean {
    return this.#timeout_ms <= TIGHT_MS || this.signal?.aborted === true;
  }

  /** A call begins that has this limit. */
  begin(): void {
    this.#running += 1;
  }

  /** One has ended. Returns whether it was the last. */
  end(): boolean {
    this.#running -= 1;
    if (this.#running === 0) for (const listener of this.#listeners.splice(0)) listener();
    return this.#running === 0;
  }

  /** Resolves when no call runs any more that has this limit. */
  ended(): Promise<void> {
    if (this.#running === 0) return Promise.resolve();
    return new Promise((resolve) => this.#listeners.push(resolve));
  }

  /** What is left of the call's time, in milliseconds; 0 or less: nothing. */
  get left_ms(): number {
    return this.until_ms - performance.now();
  }

  /** Tells something of it when the caller aborts the call, until `unwatch`. */
  watch(ending: Ending): void {
    if (this.signal === undefined) return;
    if (this.#endings.size === 0) this.signal.addEventListener('abort', this.#onAbort);
    this.#endings.add(ending);
  }

  unwatch(ending: Ending): void {
    if (this.#endings.delete(ending) && this.#endings.size === 0) {
      this.signal?.removeEventListener('abort', this.#onAbort);
    }
  }

  /** Whether the call has to end. */
  get over(): boolean {
    return this.signal?.aborted === true || this.left_ms <= 0;
  }

  /** Waits, at most until the call has to end. */
  pause(wait_ms: number): Promise<void> {
    return pause(Math.min(wait_ms, this.left_ms), this.signal);
  }

  /** The error of a call that this limit ended. */
  error(outcome_unknown: boolean): EnqueueError {
    if (this.signal?.aborted === true) {
      const cause: unknown = this.signal.reason;
      return new EnqueueError(RetCode.SYS, 'aborted by the caller', { code: 'ABORTED', outcome_unknown, cause });
    }
    const message = `not enqueued within ${this.#timeout_ms} ms`;
    return new EnqueueError(TransportResult.SOCKET_TIMEOUT, message, { code: 'RPC_TIMEOUT', outcome_unknown });
  }
}

import { assert, PhxError } from '../errors.js';
import { fromNativeError } from './native_binding.js';
import type { AppendDone } from './portable/append_queue.js';

interface Pending {
  readonly done: AppendDone;
  readonly bytes: number;
}

/**
 * Tracks the appends and `settled` calls (waits for the log to become idle) that the Rust addon has not completed yet,
 * and runs their callbacks in order.
 */
export class PendingAppends {
  failure: PhxError | null = null;
  /** Bytes of the appends that are not durable yet. */
  bytes = 0;
  low_on_space = false;
  /** Called when nothing is pending any more. */
  onEmpty: () => void = () => undefined;
  /** The number of pending appends that the addon has received. The others are still in the `AppendBuffer`. */
  submitted = 0;
  private appends: Pending[] = [];
  /** Number of completed appends at the start of `appends`. */
  private ended = 0;
  private settling: (() => void)[] = [];
  private waiting: (() => void) | null = null;

  get empty(): boolean {
    return this.appends.length === this.ended && this.settling.length === 0;
  }

  push(done: AppendDone, bytes: number): void {
    this.appends.push({ done, bytes });
    this.bytes += bytes;
  }

  /** Resolves when the addon answers the matching `settle` call. */
  settled(): Promise<void> {
    return new Promise((resolve) => {
      this.settling.push(resolve);
    });
  }

  /** The addon calls this after each commit. `NativeCommitted` in common/addon/loader.ts describes the arguments. */
  readonly committed = (
    appends: number,
    settled: number,
    low_on_space?: boolean | null,
    failure?: string | null,
  ): void => {
    if (typeof low_on_space === 'boolean') this.low_on_space = low_on_space;
    this.end(appends, null);
    if (typeof failure === 'string') {
      const error = fromNativeError(new Error(failure));
      this.failure = error instanceof PhxError ? error : new PhxError('LOG_POISONED', failure);
      this.end(this.appends.length - this.ended, this.failure);
    }
    if (settled > 0) for (const resolve of this.settling.splice(0, settled)) resolve();
    if (!this.empty) return;
    this.onEmpty();
    this.waiting?.();
  };

  /** Resolves when nothing is pending. */
  async whenEmpty(): Promise<void> {
    if (this.empty) return;
    await new Promise<void>((resolve) => {
      this.waiting = resolve;
    });
  }

  private end(appends: number, failure: PhxError | null): void {
    this.submitted = Math.max(0, this.submitted - appends);
    const end = this.ended + appends;
    assert(end <= this.appends.length, 'no more appends complete than were made');
    while (this.ended < end) {
      const pending = this.appends[this.ended];
      this.ended++;
      this.bytes -= pending?.bytes ?? 0;
      pending?.done(failure);
    }
    if (this.ended * 2 < this.appends.length) return;
    this.appends = this.appends.slice(this.ended);
    this.ended = 0;
  }
}

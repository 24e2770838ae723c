/**
 * Estimates without a stack trace whether a handler awaits a `close`. It counts as doing so if it has started the
 * `close`, something awaits that, and the handler is about to lose its message to a time limit. Until then, the one
 * that awaits may be a function that the handler has only started, and that will exit the process.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { now, startTimer, stopTimer } from '../base/clock.js';

/** A handler gets this fraction of a time limit in which to end after its `close` has resolved, up to a maximum. */
const MARGIN_FRACTION = 0.1;
const MARGIN_MS_MAX = 1_000;

/** The time limit of a call. */
export interface CallLimit {
  readonly timeout_ms: number;
  /** When the time began, by `now()`. The steps of a workflow restart it. */
  readonly startedMs: () => number;
}

/** One call of a handler or a hook. */
export interface Call {
  readonly owner: object;
  readonly limit: CallLimit;
  is_running: boolean;
}

const current_call = new AsyncLocalStorage<Call>();

/** Calls `run` so that `runningCall` finds the call, and returns a promise of its outcome. */
export function callInContext(owner: object, limit: CallLimit, run: () => unknown): Promise<unknown> {
  const call: Call = { owner, limit, is_running: true };
  const end = (): void => {
    call.is_running = false;
  };
  try {
    // This keeps the identity of a handler's promise, and starts a lazy thenable only once.
    const result = current_call.run(call, () => Promise.resolve(run()));
    result.then(end, end);
    return result;
  } catch (error) {
    end();
    throw error;
  }
}

/** The call of this owner that has started the running function, unless it has ended. */
export function runningCall(owner: object): Call | undefined {
  const call = current_call.getStore();
  return call?.owner === owner && call.is_running ? call : undefined;
}

/** Waits for `closed`, unless `call` seems to await the result. `timeout_ms` is the time limit of the `close`. */
export function untilClosedInCall(closed: Promise<void>, call: Call, timeout_ms: number): Promise<void> {
  const close_due_ms = now() + withoutMargin(timeout_ms);
  const leftMs = (): number =>
    Math.min(close_due_ms, call.limit.startedMs() + withoutMargin(call.limit.timeout_ms)) - now();
  let onAwait = (): void => undefined;
  const ended = new Promise<void>((resolve, reject) => {
    closed.then(resolve, reject);
    onAwait = () => {
      const check = (): void => {
        if (!call.is_running) return;
        if (leftMs() > 0) timer = startTimer(check, leftMs());
        else resolve();
      };
      let timer = startTimer(check, leftMs());
      const stop = (): void => stopTimer(timer);
      closed.then(stop, stop);
    };
  });
  return observe(ended, onAwait);
}

function withoutMargin(timeout_ms: number): number {
  return timeout_ms - Math.min(MARGIN_MS_MAX, timeout_ms * MARGIN_FRACTION);
}

/** Returns a promise that reports an `await` of itself or of a promise derived from it, but no plain callback. */
function observe(promise: Promise<void>, onAwait: () => void): Promise<void> {
  class Observed<Value> extends Promise<Value> {
    // biome-ignore lint/suspicious/noThenProperty: it is a promise.
    override then<Next = Value, Other = never>(
      onValue?: ((value: Value) => Next | PromiseLike<Next>) | null,
      onError?: ((error: unknown) => Other | PromiseLike<Other>) | null,
    ): Promise<Next | Other> {
      if (isResolver(onValue) && isResolver(onError)) onAwait();
      return super.then(onValue, onError);
    }

    /** The inherited method passes functions that look like those of an `await`. */
    override finally(onEnd?: (() => void) | null): Promise<Value> {
      return this.then(
        (value) => Promise.resolve(value).finally(onEnd),
        (error) => Promise.reject<Value>(error).finally(onEnd),
      );
    }
  }
  return new Observed<void>((resolve) => resolve(promise));
}

/** `await` and `Promise.all` pass built-in functions without a name to the `then` of a subclass. */
function isResolver(callback: unknown): boolean {
  return typeof callback === 'function' && callback.name === '' && String(callback).includes('[native code]');
}

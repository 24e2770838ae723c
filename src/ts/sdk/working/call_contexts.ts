/**
 * Estimates without a stack trace whether a handler awaits a `close`. It counts as doing so if it has started the
 * `close`, something awaits that, and the handler does not end.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { startTimer, stopTimer } from '../clock.js';

/** How long a handler has to end. A function that it has only started may be the one that awaits the `close`. */
const PATIENCE_MS = 1_000;

/** One call of a handler or a hook. */
export interface Call {
  readonly owner: object;
  is_running: boolean;
}

const current_call = new AsyncLocalStorage<Call>();

/** Calls `run` so that `runningCall` finds the call, and returns a promise of its outcome. */
export function callInContext(owner: object, run: () => unknown): Promise<unknown> {
  const call: Call = { owner, is_running: true };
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

/** Waits for `closed`, unless `call` seems to await the result. After `timeout_ms`, the call would lose its message. */
export function untilClosedInCall(closed: Promise<void>, call: Call, timeout_ms: number): Promise<void> {
  const patience_ms = Math.min(PATIENCE_MS, timeout_ms / 2);
  let onAwait = (): void => undefined;
  const ended = new Promise<void>((resolve, reject) => {
    closed.then(resolve, reject);
    onAwait = () => {
      const timer = startTimer(() => call.is_running && resolve(), patience_ms);
      const stop = (): void => stopTimer(timer);
      closed.then(stop, stop);
    };
  });
  return observe(ended, onAwait);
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

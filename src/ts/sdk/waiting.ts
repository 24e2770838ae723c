/** The ways in which the parts of the SDK wait for each other. None of them uses a timer. */
// The imported function keeps working when an application's tests replace the global one.
import { setImmediate } from 'node:timers';

const ABORT_CALLBACKS = new WeakMap<AbortSignal, Set<() => void>>();

/** Lets callers wait until a condition holds. The owner calls `notify` after each change. */
export class ConditionVariable {
  #waiters: (() => void)[] = [];

  /** Resolves once `isMet` returns true. */
  async until(isMet: () => boolean): Promise<void> {
    while (!isMet()) await new Promise<void>((resolve) => this.#waiters.push(resolve));
  }

  /** Makes the waiting callers check their conditions again. */
  notify(): void {
    if (this.#waiters.length === 0) return;
    for (const wake of this.#waiters.splice(0)) wake();
  }
}

/** Returns a function that schedules one call of `run` for the end of this turn of the event loop. */
export function oncePerTurn(run: () => void): () => void {
  let is_scheduled = false;
  const fire = (): void => {
    is_scheduled = false;
    run();
  };
  return () => {
    if (!is_scheduled) setImmediate(fire);
    is_scheduled = true;
  };
}

/** Resolves at the end of this turn of the event loop. */
export function endOfTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

/**
 * Calls `callback` when the signal fires, and returns a function that cancels this. All callbacks of a signal share one
 * listener, because Node.js warns of a leak from the eleventh on.
 */
export function onAbort(signal: AbortSignal, callback: () => void): () => void {
  const callbacks = ABORT_CALLBACKS.get(signal) ?? listenTo(signal);
  callbacks.add(callback);
  return () => void callbacks.delete(callback);
}

function listenTo(signal: AbortSignal): Set<() => void> {
  const callbacks = new Set<() => void>();
  ABORT_CALLBACKS.set(signal, callbacks);
  signal.addEventListener('abort', () => {
    for (const callback of callbacks) callback();
  });
  return callbacks;
}

/** The ways in which the parts of the SDK wait for each other. */
import * as timers from 'node:timers';
import { startTimer, stopTimer } from './clock.js';

// This function keeps working when an application's tests install fake timers.
const { setImmediate } = timers;

interface AbortListener {
  readonly callbacks: Set<() => void>;
  readonly fire: () => void;
}

const ABORT_LISTENERS = new WeakMap<AbortSignal, AbortListener>();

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

/** The tasks for the end of this turn of the event loop. */
const DUE = { calls: [] as (() => void)[], writes: [] as (() => void)[] };
let is_end_scheduled = false;

/**
 * Like `oncePerTurn`, for the SDK's traffic. The tasks that make calls run first, and those that write them follow at
 * once, so an ack and the credit that it frees leave together, in the turn in which the handler ended.
 */
export function trafficTask(phase: keyof typeof DUE, run: () => void): () => void {
  let is_due = false;
  const fire = (): void => {
    is_due = false;
    run();
  };
  return () => {
    if (is_due) return;
    is_due = true;
    DUE[phase].push(fire);
    scheduleEnd();
  };
}

function scheduleEnd(): void {
  if (!is_end_scheduled) setImmediate(endTurn);
  is_end_scheduled = true;
}

function endTurn(): void {
  try {
    for (const fire of DUE.calls.splice(0)) fire();
    for (const fire of DUE.writes.splice(0)) fire();
  } finally {
    is_end_scheduled = false;
    if (DUE.calls.length + DUE.writes.length > 0) scheduleEnd();
  }
}

/** Resolves at the end of this turn of the event loop. */
export function endOfTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}

/** Waits `wait_ms`, or until one of the signals fires. It never rejects, so the caller must check its signals. */
export function pause(wait_ms: number, ...signals: readonly (AbortSignal | undefined)[]): Promise<void> {
  if (wait_ms <= 0 || signals.some((signal) => signal?.aborted)) return Promise.resolve();
  return new Promise((resolve) => {
    const finish = (): void => {
      stopTimer(timer);
      for (const cancel of cancels) cancel?.();
      resolve();
    };
    const timer = startTimer(finish, wait_ms);
    const cancels = signals.map((signal) => signal && onAbort(signal, finish));
  });
}

/**
 * Calls `callback` when the signal fires, and returns a function that cancels this. All callbacks of a signal share one
 * listener, because Node.js warns of a leak from the eleventh on.
 */
export function onAbort(signal: AbortSignal, callback: () => void): () => void {
  const listener = ABORT_LISTENERS.get(signal) ?? listenTo(signal);
  listener.callbacks.add(callback);
  return () => {
    if (!listener.callbacks.delete(callback) || listener.callbacks.size > 0) return;
    // Node.js keeps a signal of `AbortSignal.any` or `AbortSignal.timeout` in memory while it has a listener.
    signal.removeEventListener('abort', listener.fire);
    ABORT_LISTENERS.delete(signal);
  };
}

/** Settles like `work`, but rejects as soon as the signal fires. By default, the error is the signal's reason. */
export function unlessAborted<Result>(
  work: Promise<Result>,
  signal: AbortSignal,
  toError: (signal: AbortSignal) => unknown = ({ reason }) => reason,
): Promise<Result> {
  return new Promise((resolve, reject) => {
    if (signal.aborted) reject(toError(signal));
    const forget = onAbort(signal, () => reject(toError(signal)));
    work.then(resolve, reject).finally(forget);
  });
}

function listenTo(signal: AbortSignal): AbortListener {
  const callbacks = new Set<() => void>();
  const fire = (): void => {
    for (const callback of callbacks) callback();
  };
  const listener = { callbacks, fire };
  ABORT_LISTENERS.set(signal, listener);
  signal.addEventListener('abort', fire);
  return listener;
}

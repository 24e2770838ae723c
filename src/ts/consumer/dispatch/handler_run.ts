import { setMaxListeners } from 'node:events';
import { startTimer } from '../../common/time/timers.js';
import { PhxError } from '../../errors.js';
import type { HandlerLimits } from '../handler.js';
import type { SharedDeadline } from './handler_deadlines.js';

/** The outcome of one handler call. */
export type RunOutcome =
  | { readonly kind: 'returned'; readonly value: unknown }
  | { readonly kind: 'thrown'; readonly cause: unknown }
  /** The handler exceeded its deadline and grace. `ended` resolves if it finishes later. */
  | { readonly kind: 'hung'; readonly ended: Promise<void> };

/**
 * One call of a handler. Its signal fires at the deadline, and the call counts as hung if it still runs `grace_ms`
 * after the deadline. The signal is created only if the handler reads it.
 */
export class HandlerRun {
  /** When the signal fires, in Unix milliseconds. */
  readonly deadline_at_ms: number;
  readonly #limits: HandlerLimits;
  readonly #deadline: SharedDeadline;
  readonly #give_up: AbortSignal;
  #controller: AbortController | undefined;
  #onGiveUp: (() => void) | undefined;
  #expired = false;
  #grace_timer: NodeJS.Timeout | undefined;
  /** Set once the call counts as hung. Resolves the outcome's `ended`. */
  #onEnded: (() => void) | undefined;

  /** `give_up` fires when a stopping consumer has finished waiting for handlers. */
  constructor(limits: HandlerLimits, deadline: SharedDeadline, give_up: AbortSignal) {
    this.#limits = limits;
    this.#give_up = give_up;
    this.#deadline = deadline;
    this.deadline_at_ms = deadline.at_ms;
  }

  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      const controller = new AbortController();
      this.#controller = controller;
      // A handler may pass the signal to any number of calls.
      setMaxListeners(0, controller.signal);
      const onGiveUp = (): void => controller.abort(new PhxError('ABORTED', 'the consumer is stopping'));
      // Assign through a local variable: V8 allocates a function literal that is assigned directly to a field in the
      // old generation, which makes garbage collection costlier (see CONTRIBUTING.md).
      this.#onGiveUp = onGiveUp;
      if (this.#give_up.aborted) onGiveUp();
      else this.#give_up.addEventListener('abort', onGiveUp, { once: true });
      if (this.#expired) this.#expire();
    }
    return this.#controller.signal;
  }

  /** Runs `work`, and calls `onOutcome` exactly once, after this call has returned. */
  run(work: () => unknown, onOutcome: (outcome: RunOutcome) => void): void {
    const watch = this.#deadline.watch(() => this.#onDeadline(onOutcome));
    const end = (outcome: RunOutcome): void => {
      this.#deadline.unwatch(watch);
      clearTimeout(this.#grace_timer);
      if (this.#onGiveUp !== undefined) this.#give_up.removeEventListener('abort', this.#onGiveUp);
      if (this.#onEnded === undefined) onOutcome(outcome);
      else this.#onEnded();
    };
    // This runs for every item, and `then` allocates less than an async function.
    void promiseOf(work).then(
      (value) => end({ kind: 'returned', value }),
      (cause: unknown) => end({ kind: 'thrown', cause }),
    );
  }

  #onDeadline(onOutcome: (outcome: RunOutcome) => void): void {
    this.#expire();
    this.#grace_timer = startTimer(() => {
      const ended = new Promise<void>((resolve) => {
        this.#onEnded = resolve;
      });
      onOutcome({ kind: 'hung', ended });
    }, this.#limits.grace_ms)?.unref();
  }

  #expire(): void {
    this.#expired = true;
    const message = `the handler did not finish within ${this.#limits.deadline_ms} ms`;
    this.#controller?.abort(new PhxError('HANDLER_DEADLINE', message));
  }
}

/** Calls `work`, and returns its value or its exception as a promise. */
function promiseOf(work: () => unknown): Promise<unknown> {
  try {
    return Promise.resolve(work());
  } catch (cause) {
    return Promise.reject(cause);
  }
}

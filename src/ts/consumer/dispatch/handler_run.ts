import { setMaxListeners } from 'node:events';
import { startTimer } from '../../common/timers.js';
import { PhxError } from '../../errors.js';
import type { HandlerLimits } from '../handler.js';

/** How a run of a handler came out. */
export type RunOutcome =
  | { readonly kind: 'returned'; readonly value: unknown }
  | { readonly kind: 'thrown'; readonly cause: unknown }
  /** It did not end within deadline and grace; `ended` resolves when it does after all. */
  | { readonly kind: 'hung'; readonly ended: Promise<void> };

/**
 * One run of a handler, with its deadline. At the deadline its signal fires; when the grace is over as well, the run is
 * given up. The signal is made only if the handler looks at it.
 */
export class HandlerRun {
  /** When the signal fires, in milliseconds since 1970. */
  readonly deadline_at_ms: number;
  readonly #limits: HandlerLimits;
  readonly #give_up: AbortSignal;
  #controller: AbortController | undefined;
  #onGiveUp: (() => void) | undefined;
  #expired = false;
  #timer: NodeJS.Timeout | undefined;
  /** Called when a run ends that hung. */
  #onEnded: (() => void) | undefined;

  /** `give_up` fires when the consumer stops and waits for no handler any longer. */
  constructor(limits: HandlerLimits, give_up: AbortSignal) {
    this.#limits = limits;
    this.#give_up = give_up;
    this.deadline_at_ms = limits.deadline_ms === 0 ? Number.POSITIVE_INFINITY : Date.now() + limits.deadline_ms;
  }

  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      const controller = new AbortController();
      this.#controller = controller;
      // A handler may hand it to as many calls as it likes.
      setMaxListeners(0, controller.signal);
      const onGiveUp = (): void => controller.abort(new PhxError('ABORTED', 'the consumer stops'));
      // Named first: V8 would put a literal that is assigned at once among the old objects (CONTRIBUTING.md).
      this.#onGiveUp = onGiveUp;
      if (this.#give_up.aborted) onGiveUp();
      else this.#give_up.addEventListener('abort', onGiveUp, { once: true });
      if (this.#expired) this.#expire();
    }
    return this.#controller.signal;
  }

  /** Runs `work`, once, and tells how it came out. */
  async run(work: () => unknown, onOutcome: (outcome: RunOutcome) => void): Promise<void> {
    const { deadline_ms } = this.#limits;
    // It does not keep a process that has nothing else to do.
    if (deadline_ms > 0) this.#timer = setTimeout(() => this.#onDeadline(onOutcome), deadline_ms).unref();
    let outcome: RunOutcome;
    try {
      outcome = { kind: 'returned', value: await work() };
    } catch (cause) {
      outcome = { kind: 'thrown', cause };
    }
    clearTimeout(this.#timer);
    if (this.#onGiveUp !== undefined) this.#give_up.removeEventListener('abort', this.#onGiveUp);
    if (this.#onEnded === undefined) onOutcome(outcome);
    else this.#onEnded();
  }

  #onDeadline(onOutcome: (outcome: RunOutcome) => void): void {
    this.#expire();
    this.#timer = startTimer(() => {
      const ended = new Promise<void>((resolve) => {
        this.#onEnded = resolve;
      });
      onOutcome({ kind: 'hung', ended });
    }, this.#limits.grace_ms)?.unref();
  }

  #expire(): void {
    this.#expired = true;
    const what = `the handler did not end within ${this.#limits.deadline_ms} ms`;
    this.#controller?.abort(new PhxError('HANDLER_DEADLINE', what));
  }
}

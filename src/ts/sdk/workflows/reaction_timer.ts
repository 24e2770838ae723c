/** Delays a suspension after a final failure, which would hide the error from a handler that is still in a `finally` block. */
import { startTimer, stopTimer } from '../base/clock.js';
import type { StepClock } from '../leases/step_clock.js';

/** How long a handler gets to end or to continue. */
const REACTION_MS = 1_000;

/** Runs while a handler may be reacting to a failure. That time does not count against the handler's limit. */
export class ReactionTimer {
  readonly #clock: StepClock;
  readonly #onEnd: () => void;
  #timer: NodeJS.Timeout | undefined;

  /** `onEnd` is called when the time has passed. */
  constructor(clock: StepClock, onEnd: () => void) {
    this.#clock = clock;
    this.#onEnd = onEnd;
  }

  get is_running(): boolean {
    return this.#timer !== undefined;
  }

  /** Starts the time again. */
  start(): void {
    this.cancel();
    this.#clock.stop();
    this.#timer = startTimer(() => {
      this.cancel();
      this.#onEnd();
    }, REACTION_MS);
  }

  /** Ends the time, because the handler has reacted. */
  cancel(): void {
    if (this.#timer === undefined) return;
    stopTimer(this.#timer);
    this.#timer = undefined;
    this.#clock.restart();
  }
}

import { setImmediate as nextTurn } from 'node:timers/promises';

/**
 * Limits the work done in one event loop callback. Awaiting a promise that is already fulfilled lets no timer or socket
 * run, so a loop over in-memory data would block the event loop until it ends, and leases would expire.
 *
 * All waiting callers resume in the next turn of the event loop, each in its own callback with a new budget. The budget
 * is not per turn, because the callers would then make little progress whenever other work makes the turns long.
 */
export class WorkBudget {
  readonly #work_max: number;
  /**
   * The work since the last wait. The sum may include work of earlier callbacks. That is harmless: a caller then waits
   * sooner than necessary.
   */
  #spent = 0;
  #waiting = 0;

  /** `work_max` may be in any unit, as long as `spend` uses the same one. */
  constructor(work_max: number) {
    this.#work_max = work_max;
  }

  /** The total work of the callers that are waiting for the next turn. */
  get waiting(): number {
    return this.#waiting;
  }

  /**
   * Resolves in the current callback if `work` fits the budget, and otherwise in the next turn, however large it is.
   */
  async spend(work: number): Promise<void> {
    if (this.#spent + work > this.#work_max) {
      this.#waiting += work;
      await nextTurn();
      this.#waiting -= work;
      this.#spent = 0;
    }
    this.#spent += work;
  }
}

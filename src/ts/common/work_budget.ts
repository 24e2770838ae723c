import { setImmediate as nextTurn } from 'node:timers/promises';

/**
 * Bounds the work of one callback of the event loop. To await a promise that is fulfilled already lets no timer and no socket run, so
 * a loop over what is in memory would hold the event loop to its end, and leases would run out meanwhile.
 *
 * Those who wait all go on in the next turn, each in a callback of its own: a limit for the whole turn would starve them of time where
 * other work makes turns long.
 */
export class WorkBudget {
  readonly #work_max: number;
  /** Since somebody last waited, which may be several callbacks ago: then the next one waits sooner than it has to. */
  #spent = 0;
  #waiting = 0;

  /** `work_max` is in any unit, the same as that of `spend`. */
  constructor(work_max: number) {
    this.#work_max = work_max;
  }

  /** The work of those who wait for the next turn. */
  get waiting(): number {
    return this.#waiting;
  }

  /** Resolves when this much may be done: in this callback if it fits, else in a new one, however much it is. */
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

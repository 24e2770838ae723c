/**
 * Keeps requests from taking the event loop for themselves. All sockets that have something to read are served within one turn, and
 * with many of them, or with clients that do not wait for their answers, a turn would take longer than a lease. So only some
 * milliseconds of each turn are spent on beginning requests: then what is read waits for the next turn, nothing more is read from where
 * it came, and timers and the connections of other replicas come in between.
 */

export interface TurnLimitOptions<Work> {
  /** How much of a turn may be spent. */
  readonly turn_ms_max: number;
  readonly begin: (work: Work) => void;
  /** Called for each work that has to wait: nothing more is to be read from where it came. */
  readonly pause: (work: Work) => void;
  /** Everything that waited has begun. */
  readonly resume: () => void;
  /** Calls back when the others had their turn. */
  readonly nextTurn?: (callback: () => void) => void;
  /** Monotonic clock. */
  readonly now_ms?: () => number;
}

/** See the head of this file. What waits is bounded by what is read at once from each socket. */
export class TurnLimit<Work> {
  readonly #options: TurnLimitOptions<Work>;
  readonly #nextTurn: (callback: () => void) => void;
  readonly #now_ms: () => number;
  #waiting: Work[] = [];
  #turn_began_ms = 0;
  #in_turn = false;

  constructor(options: TurnLimitOptions<Work>) {
    this.#options = options;
    this.#nextTurn = options.nextTurn ?? setImmediate;
    this.#now_ms = options.now_ms ?? (() => performance.now());
  }

  /** Begins a work now, or in one of the next turns; in the order in which they come. */
  take(work: Work): void {
    this.#startTurn();
    if (this.#waiting.length === 0 && !this.#isOver()) {
      this.#options.begin(work);
      return;
    }
    this.#waiting.push(work);
    this.#options.pause(work);
  }

  #startTurn(): void {
    if (this.#in_turn) return;
    this.#in_turn = true;
    this.#turn_began_ms = this.#now_ms();
    this.#nextTurn(() => this.#endTurn());
  }

  #endTurn(): void {
    this.#in_turn = false;
    if (this.#waiting.length === 0) return;
    this.#startTurn();
    let begun = 0;
    for (const work of this.#waiting) {
      if (begun > 0 && this.#isOver()) break;
      begun += 1;
      this.#options.begin(work);
    }
    this.#waiting = this.#waiting.slice(begun);
    if (this.#waiting.length === 0) this.#options.resume();
  }

  #isOver(): boolean {
    return this.#now_ms() - this.#turn_began_ms > this.#options.turn_ms_max;
  }
}

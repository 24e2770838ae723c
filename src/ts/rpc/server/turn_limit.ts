/** The time limit and the callbacks of a `TurnLimit`. */
export interface TurnLimitOptions<Work> {
  /** The time per event loop turn for starting work. */
  readonly turn_ms_max: number;
  readonly begin: (work: Work) => void;
  /** Called for each piece of work that is queued. It should stop reading from the source of that work. */
  readonly pause: (work: Work) => void;
  /** Called for each piece of queued work once it has started. It undoes one call of `pause`. */
  readonly resume: (work: Work) => void;
  /** Schedules a callback after pending I/O. By default `setImmediate`. */
  readonly nextTurn?: (callback: () => void) => void;
  /** Monotonic clock. */
  readonly now_ms?: () => number;
}

/**
 * Keeps requests from monopolising the event loop.
 *
 * Node.js serves all readable sockets in one turn. With many sockets or with pipelining clients, that turn could last
 * longer than a master's lease, which would expire unrenewed. Each turn therefore spends only `turn_ms_max` on starting
 * requests. Further requests are queued and their sockets are paused, which lets timers and traffic between replicas
 * run. The queue holds at most one read's worth of requests per socket.
 *
 * Each socket resumes as soon as its own requests have started. If all sockets resumed together, the next turn would
 * read and parse the backlog of every one of them, which no time limit covers.
 */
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

  /** Starts `work` now or in a later turn, in arrival order. */
  take(work: Work): void {
    this.#startTurn();
    if (this.#waiting.length === 0 && !this.#isTurnUsedUp()) {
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
      if (begun > 0 && this.#isTurnUsedUp()) break;
      begun += 1;
      this.#options.begin(work);
      this.#options.resume(work);
    }
    this.#waiting = this.#waiting.slice(begun);
  }

  #isTurnUsedUp(): boolean {
    return this.#now_ms() - this.#turn_began_ms > this.#options.turn_ms_max;
  }
}

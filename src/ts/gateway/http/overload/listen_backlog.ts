/** After accepting connections for this long, the server gives one turn to the input that waits. */
const ACCEPTING_MS_MAX = 40;
/** A longer turn has gone to other work, or the process was throttled. It counts only with this time. */
const TURN_MS_MAX = 2;
/** Connections may keep waiting for `TURN_MS_MAX` per accepted one, within these bounds. A starved node gets the least. */
const WAITING_MS = { min: 200, max: 1_000 } as const;

/**
 * Notices that connections wait in the kernel. Node.js accepts only one in each turn of the event loop, so with long
 * turns they would time out there unseen, and probes with them.
 */
export class ListenBacklog {
  /** Whether other work should leave this turn to the listener. */
  needs_turn = false;
  /** The number of consecutive turns that have accepted a connection, and when the first one did. */
  #turns = 0;
  #began_ms: number | undefined;
  #turn_ended_ms = 0;
  #accepting_ms = 0;
  #has_accepted = false;

  /** Whether every turn has found another connection for longer than a burst explains. */
  get is_behind(): boolean {
    const allowed_ms = Math.min(Math.max(this.#turns * TURN_MS_MAX, WAITING_MS.min), WAITING_MS.max);
    return this.#began_ms !== undefined && performance.now() - this.#began_ms > allowed_ms;
  }

  /** Call this for each new connection behind which further ones may wait. */
  noteAccepted(): void {
    this.#has_accepted = true;
    if (this.#began_ms !== undefined) return;
    this.#began_ms = performance.now();
    this.#turns = 0;
    setImmediate(this.#endTurn);
  }

  readonly #endTurn = (): void => {
    if (!this.#has_accepted) {
      this.#began_ms = undefined;
      this.needs_turn = false;
      return;
    }
    const now_ms = performance.now();
    this.#accepting_ms = this.needs_turn ? this.#accepting_ms + Math.min(now_ms - this.#turn_ended_ms, TURN_MS_MAX) : 0;
    this.#turn_ended_ms = now_ms;
    this.#has_accepted = false;
    this.#turns += 1;
    this.needs_turn = this.#turns > 1 && this.#accepting_ms < ACCEPTING_MS_MAX;
    setImmediate(this.#endTurn);
  };
}

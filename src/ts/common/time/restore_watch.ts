/** A process whose two clocks have moved apart by more than this may have been restored. */
const CLOCK_JUMP_MS = 1_000;
/** So may one that has been quiet for this long. A shorter time would fill the server's table of producers. */
const QUIET_MS = 600_000;

/**
 * Tells a sender when to take a new producer id, because it may be one of several copies of a process that start from one
 * memory snapshot. A process gets no notice of a restore, so its clocks have to tell.
 */
export class RestoreWatch {
  /** Both clocks at the latest check. */
  #wall_ms = Number.NEGATIVE_INFINITY;
  #monotonic_ms = 0;

  /** Whether the process may have been restored since the last call, which the first call assumes. */
  check(monotonic_ms: number): boolean {
    const wall_ms = Date.now();
    const passed_ms = wall_ms - this.#wall_ms;
    const has_jumped = Math.abs(passed_ms - (monotonic_ms - this.#monotonic_ms)) > CLOCK_JUMP_MS;
    this.#wall_ms = wall_ms;
    this.#monotonic_ms = monotonic_ms;
    return has_jumped || passed_ms > QUIET_MS;
  }
}

/**
 * The lease clock of one Paxos group. This replica stamps a reading of the clock on each command that it proposes. The
 * highest reading among the applied commands is the group's replicated time, and only that time decides whether a lease
 * has expired.
 *
 * A reading is the newest replicated time plus the local monotonic time since that time was applied. The master's clock
 * kept running while its command travelled to this replica, so this clock lags the master's by the replication delay.
 * If this replica becomes master, leases therefore end later by that delay, and never earlier.
 */

/** Milliseconds on a monotonic clock. */
export type MonotonicClock = () => number;

/** Estimates a Paxos group's current time from its newest replicated time and the local monotonic clock. */
export class GroupClock {
  /** The id that this process stamps on its commands. */
  readonly self: number;
  readonly #monotonic_ms: MonotonicClock;
  #base_ms = 0;
  #base_at_ms: number;

  /** `self` must be chosen afresh each time the process starts. */
  constructor(monotonic_ms: MonotonicClock, self: number) {
    this.#monotonic_ms = monotonic_ms;
    this.self = self;
    this.#base_at_ms = monotonic_ms();
  }

  /** Returns the group's time in whole milliseconds. Only the master's reading is used to answer requests. */
  now_ms(): number {
    return this.#base_ms + Math.floor(this.#monotonic_ms() - this.#base_at_ms);
  }

  /**
   * Called for each applied command. A command of this process is ignored, because resetting the clock to its own
   * earlier reading would slow it by the replication delay. A command of another process resets the clock, even
   * backwards. This discards local clock drift, and any lead that this clock gained but never replicated.
   */
  applied(time_ms: number, stamped_by: number): void {
    if (stamped_by !== this.self) this.restored(time_ms);
  }

  /** Resets the clock to the newest replicated time. */
  restored(time_ms: number): void {
    this.#base_ms = time_ms;
    this.#base_at_ms = this.#monotonic_ms();
  }
}

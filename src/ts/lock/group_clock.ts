/**
 * The lease clock of one Paxos group. Its readings are stamped on the commands that this replica proposes, and only
 * replicated times decide whether a lease has expired.
 *
 * A reading is the newest replicated time plus the local monotonic time since that time was applied. The previous
 * master read that time before it was applied here, so this clock is never ahead of that master's clock. A change of
 * master therefore never shortens a lease; it extends the lease by the command's replication delay.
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

  /** Returns the group's time in whole milliseconds. It is authoritative only while this replica leads. */
  now_ms(): number {
    return this.#base_ms + Math.floor(this.#monotonic_ms() - this.#base_at_ms);
  }

  /**
   * Called for each applied command. This process's own stamps are ignored. Another process's stamp resets the clock,
   * even backwards, so that clock drift and times that were never chosen do not accumulate.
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

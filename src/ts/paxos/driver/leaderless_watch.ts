/** A group is reported after this long without a master (a leader with a valid lease). */
const NO_MASTER_AFTER_MS = 1_500;
/** Minimum interval between reports. */
const NO_MASTER_REPEAT_MS = 5_000;

/** Detects groups that stay without a master, and limits how often they are reported. */
export class LeaderlessWatch {
  readonly #since_ms: (number | null)[];
  #reported_at_ms = Number.NEGATIVE_INFINITY;

  constructor(groups: number) {
    this.#since_ms = new Array<number | null>(groups).fill(null);
  }

  /** Call this periodically. Returns the leaderless groups if a report is due, and otherwise an empty list. */
  poll(now_ms: number, hasMaster: (group: number) => boolean): readonly number[] {
    const leaderless: number[] = [];
    for (const [group, before] of this.#since_ms.entries()) {
      const since_ms = hasMaster(group) ? null : (before ?? now_ms);
      this.#since_ms[group] = since_ms;
      if (since_ms !== null && now_ms - since_ms >= NO_MASTER_AFTER_MS) leaderless.push(group);
    }
    if (leaderless.length === 0 || now_ms - this.#reported_at_ms < NO_MASTER_REPEAT_MS) return [];
    this.#reported_at_ms = now_ms;
    return leaderless;
  }
}

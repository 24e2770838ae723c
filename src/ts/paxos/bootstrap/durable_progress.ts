import type { LogEngine } from '../../wal/engine.js';
import { roundOf } from '../core/ballot.js';
import { promisedIn } from '../storage/records.js';

/**
 * Measures how much voting state a replica has made durable: the sum, over all Paxos groups, of the highest instance
 * and the round of the promised ballot. The sum never decreases, so a data folder that reports less than before is
 * stale.
 *
 * The node records, in which a replica stores its peers' progress, are not counted. Otherwise two replicas that record
 * each other's progress would never stop writing.
 */
export class DurableProgress {
  readonly #log: Pick<LogEngine, 'bounds' | 'state'>;
  readonly #chosen_through: readonly number[];
  /** Each group's current contribution to the sum. */
  readonly #counted: number[];
  readonly #groups_to_recount = new Set<number>();
  #sum = 0;

  /**
   * `chosen_through` holds each group's highest chosen instance at startup. It must include the checkpoint, because
   * the log may have deleted every entry that the checkpoint covers.
   */
  constructor(log: Pick<LogEngine, 'bounds' | 'state'>, chosen_through: readonly number[]) {
    this.#log = log;
    this.#chosen_through = chosen_through;
    this.#counted = chosen_through.map(() => 0);
    for (const group of chosen_through.keys()) this.#groups_to_recount.add(group);
  }

  /** Notes that a write of the group became durable, so that the next read of `value` recounts the group. */
  touch(group: number): void {
    this.#groups_to_recount.add(group);
  }

  get value(): number {
    for (const group of this.#groups_to_recount) {
      const highest = Math.max(this.#chosen_through[group] ?? 0, this.#log.bounds(group)?.last ?? 0);
      const before = this.#counted[group] ?? 0;
      const now = Math.max(before, highest + roundOf(promisedIn(this.#log, group)));
      this.#counted[group] = now;
      this.#sum += now - before;
    }
    this.#groups_to_recount.clear();
    return this.#sum;
  }
}

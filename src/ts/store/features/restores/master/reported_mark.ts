/** Remembers when a backup follower last stored a mark. */
import { CLOCK_AGREEMENT_MS } from '../../../../common/time/clock_limits.js';
import type { Environment } from '../../../../common/time/environment.js';

/** When a mark was taken, and how long ago that is. */
export interface MarkTime {
  readonly at_ms: number;
  readonly age_ms: number;
}

/** The newest mark that any backup follower has reported to one replica as stored. */
export class ReportedMark {
  readonly #clocks: Pick<Environment, 'monotonic_ms' | 'wall_ms'>;
  /** The mark's time by both clocks. Its age follows the monotonic one, so no reset of the time makes it look new. */
  #newest: { readonly wall_ms: number; readonly monotonic_ms: number } | null = null;

  /** The wall time of `clocks` must be the cluster's, like that of the marks. */
  constructor(clocks: Pick<Environment, 'monotonic_ms' | 'wall_ms'>) {
    this.#clocks = clocks;
  }

  /** Notes the time of a stored mark. It ignores a time in the future, which would hide that the backup has stopped. */
  note(stored_ms: number): void {
    const age_ms = this.#clocks.wall_ms() - stored_ms;
    if (age_ms < -CLOCK_AGREEMENT_MS || stored_ms === this.#newest?.wall_ms) return;
    const monotonic_ms = this.#clocks.monotonic_ms() - Math.max(0, age_ms);
    if (this.#newest === null || monotonic_ms > this.#newest.monotonic_ms) {
      this.#newest = { wall_ms: stored_ms, monotonic_ms };
    }
  }

  /** Returns the mark's time and age, or null if no follower has reported one. */
  read(): MarkTime | null {
    if (this.#newest === null) return null;
    return { at_ms: this.#newest.wall_ms, age_ms: Math.round(this.#clocks.monotonic_ms() - this.#newest.monotonic_ms) };
  }
}

/** Measures how long sends wait for their confirmation while a store has a majority. */
import type { Store } from '../store.js';

/** The longest waits during one kind of fault, in milliseconds. */
export interface LongestGaps {
  /** A majority stayed up, and the store had no other fault. */
  alone?: number;
  /** A majority stayed up, and other faults overlapped. */
  overlapped?: number;
  /** Counted from the return of a lost majority. */
  after_outage?: number;
}

/** The wait of one send. It is a series of gaps, which the losses of the majority separate. */
export class Wait {
  readonly #store: Store;
  readonly #longest: Map<string, LongestGaps>;
  readonly #faults = new Set<string>();
  #began_ms = performance.now();
  #follows_outage = false;

  /** `longest` collects the results by kind of fault. */
  constructor(store: Store, longest: Map<string, LongestGaps>) {
    this.#store = store;
    this.#longest = longest;
  }

  /** Records the present gap, and returns its length. Call it often, and at the confirmation. */
  sample(): number {
    if (this.#store.serving().length === 0) {
      this.#began_ms = performance.now();
      this.#follows_outage = true;
      this.#faults.clear();
    }
    for (const kind of this.#store.faults) this.#faults.add(kind);
    const gap_ms = Math.round(performance.now() - this.#began_ms);
    const column = this.#follows_outage ? 'after_outage' : this.#faults.size > 1 ? 'overlapped' : 'alone';
    for (const kind of this.#faults) {
      const gaps = this.#longest.get(kind) ?? {};
      this.#longest.set(kind, { ...gaps, [column]: Math.max(gaps[column] ?? 0, gap_ms) });
    }
    return gap_ms;
  }
}

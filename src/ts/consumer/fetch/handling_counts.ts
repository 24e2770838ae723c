import type { HandledReport } from '../../protocol/messages.js';

/**
 * What became of an item: `retried` ones failed and are in their next queue, `dropped` ones were passed over without a handler.
 */
export type Outcome = 'handled' | 'retried' | 'dead_lettered' | 'dropped';

const NO_COUNTS: Readonly<Record<Outcome, number>> = { handled: 0, retried: 0, dead_lettered: 0, dropped: 0 };

/**
 * Counts the items that a Get is going to acknowledge, for the store to compare with what it handed out. Starts again with each
 * answer: what a Get without an answer acknowledged is said once more by the next.
 */
export class HandlingTally {
  readonly #none: bigint;
  #from_cursor_id: bigint;
  #items = 0;
  #counts = { ...NO_COUNTS };

  /** `none`: the cursor that means that nothing was acknowledged. */
  constructor(none: bigint) {
    this.#none = none;
    this.#from_cursor_id = none;
  }

  /** The report for the next Get; null if no item was counted. */
  get report(): HandledReport | null {
    return this.#items === 0 ? null : { from_cursor_id: this.#from_cursor_id, ...this.#counts };
  }

  /** The store holds all up to `cursor_id` for acknowledged. */
  restart(cursor_id: bigint): void {
    this.#from_cursor_id = cursor_id;
    this.#items = 0;
    this.#counts = { ...NO_COUNTS };
  }

  /** Items of one cursor are going to be acknowledged. Those that are so already do not count. */
  add(cursor_id: bigint, outcomes: readonly Outcome[]): void {
    if (this.#from_cursor_id !== this.#none && cursor_id <= this.#from_cursor_id) return;
    this.#items += outcomes.length;
    for (const outcome of outcomes) this.#counts[outcome] += 1;
  }
}

import { WIRE_CURSOR_NONE } from '../../protocol/limits.js';
import type { HandledReport } from '../../protocol/messages.js';

/** How an item was completed. `retried` means that it is in a retry queue, and `dropped` that it was skipped. */
export type Outcome = 'handled' | 'retried' | 'dead_lettered' | 'dropped';

const NO_COUNTS: Readonly<Record<Outcome, number>> = { handled: 0, retried: 0, dead_lettered: 0, dropped: 0 };

/**
 * Counts the outcomes of the items that the next Get acknowledges, so that the store can check that every item that it
 * delivered has an outcome. Each response resets the counts. If a Get has no response, the next Get sends its counts
 * again.
 */
export class HandlingCounts {
  #from_cursor_id = WIRE_CURSOR_NONE;
  #items = 0;
  #counts = { ...NO_COUNTS };

  /** The counts that the next Get sends as its `handled_report`, or null if no item was counted. */
  get report(): HandledReport | null {
    return this.#items === 0 ? null : { from_cursor_id: this.#from_cursor_id, ...this.#counts };
  }

  /** Resets the counts after the store has reported `cursor_id` as acknowledged. */
  restart(cursor_id: bigint): void {
    this.#from_cursor_id = cursor_id;
    this.#items = 0;
    this.#counts = { ...NO_COUNTS };
  }

  /**
   * Counts the outcomes of the items at `cursor_id`. There can be several, because the C++ store gives all items of an
   * Add the same cursor. The counts cover only items after the acknowledged cursor, so earlier items are ignored.
   */
  add(cursor_id: bigint, outcomes: readonly Outcome[]): void {
    if (this.#from_cursor_id !== WIRE_CURSOR_NONE && cursor_id <= this.#from_cursor_id) return;
    this.#items += outcomes.length;
    for (const outcome of outcomes) this.#counts[outcome] += 1;
  }
}

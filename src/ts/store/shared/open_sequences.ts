import { lowerBound } from '../../common/binary_search.js';

/** Items with consecutive sequence numbers, starting at `first`, and consecutive cursors. */
export interface Run {
  readonly first: number;
  readonly items: number;
  /** Cursor of the first item. */
  readonly cursor: number;
}

/**
 * The open sequence numbers of one producer in one queue, with the cursors of their items. A sequence number is open if
 * its item was accepted and the producer may still resend it. The numbers are stored as runs of consecutive numbers. An
 * Add usually makes one run, so recording it costs the same for one item as for thousands.
 */
export class OpenSequences {
  /** Sorted and disjoint. */
  readonly #runs: Run[] = [];
  #size = 0;

  /** Number of open sequence numbers. */
  get size(): number {
    return this.#size;
  }

  /** The highest open sequence number, or 0 if there is none. */
  get last(): number {
    const run = this.#runs.at(-1);
    return run === undefined ? 0 : run.first + run.items - 1;
  }

  /** The runs in ascending order. */
  get runs(): readonly Run[] {
    return this.#runs;
  }

  /** The cursor of the item with this sequence number, or undefined if the number is not open. */
  cursorOf(sequence: number): number | undefined {
    const run = this.#runs[this.#runsBelow(sequence + 1) - 1];
    return run === undefined || sequence >= run.first + run.items ? undefined : cursorIn(run, sequence);
  }

  /** Adds a run. None of its sequence numbers may be open already. */
  add(run: Run): void {
    this.#size += run.items;
    const at = run.first > this.last ? this.#runs.length : this.#runsBelow(run.first);
    this.#runs.splice(at, 0, run);
    // The number of runs counts against a replicated limit, so it must not depend on the order of the additions.
    this.#join(at + 1);
    this.#join(at);
  }

  /** Removes the sequence numbers below `below`, and returns how many were removed. */
  settle(below: number): number {
    const before = this.#size;
    const reached = this.#runs.splice(0, this.#runsBelow(below));
    for (const { items } of reached) this.#size -= items;
    const last = reached.at(-1);
    const left = last === undefined ? 0 : last.first + last.items - below;
    if (last !== undefined && left > 0) {
      this.#runs.unshift({ first: below, items: left, cursor: cursorIn(last, below) });
      this.#size += left;
    }
    return before - this.#size;
  }

  /** The lowest sequence number that remains if only the highest `count` are kept. */
  lowestOf(count: number): number {
    let above = this.#size - count;
    for (const { first, items } of this.#runs) {
      if (above < items) return first + above;
      above -= items;
    }
    return this.last + 1;
  }

  /** Joins the run at an index to the one before it, if it continues that one. */
  #join(at: number): void {
    const [before, run] = [this.#runs[at - 1], this.#runs[at]];
    if (before === undefined || run === undefined) return;
    if (before.first + before.items !== run.first || cursorIn(before, run.first) !== run.cursor) return;
    this.#runs.splice(at - 1, 2, { ...before, items: before.items + run.items });
  }

  /** Number of runs that start below `sequence`. */
  #runsBelow(sequence: number): number {
    return lowerBound(0, this.#runs.length, (at) => (this.#runs[at]?.first ?? 0) < sequence);
  }
}

/**
 * The cursor for a sequence number within a run. Delayed items have no cursor yet and all use MAX_SAFE_INTEGER as a
 * placeholder, so the result is capped there.
 */
export function cursorIn({ first, cursor }: Run, sequence: number): number {
  return Math.min(cursor + (sequence - first), Number.MAX_SAFE_INTEGER);
}

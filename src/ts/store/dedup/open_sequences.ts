/**
 * The sequences of one producer in one queue that may come again, and where their items are. They lie in runs whose sequences and
 * cursors both rise by one: an Add makes one run as a rule, so that it costs the same for one item and for thousands.
 */

/** Items that follow each other. */
export interface Run {
  readonly first: number;
  readonly items: number;
  /** Of the first one. */
  readonly cursor: number;
}

/** See the head of this file. */
export class OpenSequences {
  /** Ascending; no two have a sequence in common. */
  readonly #runs: Run[] = [];
  #size = 0;

  /** Number of sequences. */
  get size(): number {
    return this.#size;
  }

  /** The highest one, 0 if there is none. */
  get last(): number {
    const run = this.#runs.at(-1);
    return run === undefined ? 0 : run.first + run.items - 1;
  }

  /** Ascending. */
  get runs(): readonly Run[] {
    return this.#runs;
  }

  /** The cursor that belongs to a sequence; undefined if it is not open. */
  cursorOf(sequence: number): number | undefined {
    const run = this.#runs[this.#runsBelow(sequence + 1) - 1];
    return run === undefined || sequence >= run.first + run.items ? undefined : cursorIn(run, sequence);
  }

  /** None of the sequences is open. */
  add(run: Run): void {
    this.#size += run.items;
    const at = run.first > this.last ? this.#runs.length : this.#runsBelow(run.first);
    const before = this.#runs[at - 1];
    if (
      before !== undefined &&
      before.first + before.items === run.first &&
      cursorIn(before, run.first) === run.cursor
    ) {
      this.#runs[at - 1] = { ...before, items: before.items + run.items };
    } else this.#runs.splice(at, 0, run);
  }

  /** Forgets the sequences below this one. Returns how many there were. */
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

  /** The lowest of the `count` highest. */
  lowestOf(count: number): number {
    let above = this.#size - count;
    for (const { first, items } of this.#runs) {
      if (above < items) return first + above;
      above -= items;
    }
    return this.last + 1;
  }

  /** Number of runs that begin below a sequence. */
  #runsBelow(sequence: number): number {
    let low = 0;
    let high = this.#runs.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.#runs[middle]?.first ?? 0) < sequence) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

/**
 * The cursor of a sequence of the run. The highest cursor stands for items that have no place yet: all of a run have it then.
 */
export function cursorIn({ first, cursor }: Run, sequence: number): number {
  return Math.min(cursor + (sequence - first), Number.MAX_SAFE_INTEGER);
}

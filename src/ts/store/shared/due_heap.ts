/** The number of a delayed item and its due time. */
export interface Due {
  readonly number: number;
  readonly due_ms: number;
}

/** A binary min-heap of delayed items, ordered by due time and then by number. An entry takes 16 bytes. */
export class DueHeap {
  readonly #numbers: number[] = [];
  readonly #times: number[] = [];

  get size(): number {
    return this.#numbers.length;
  }

  get first(): Due | undefined {
    return this.#at(0);
  }

  push(entry: Due): void {
    let at = this.size;
    while (at > 0) {
      const parent = (at - 1) >>> 1;
      const above = this.#at(parent);
      if (above === undefined || !isBefore(entry, above)) break;
      this.#set(at, above);
      at = parent;
    }
    this.#set(at, entry);
  }

  pop(): Due | undefined {
    const first = this.first;
    const last = this.#at(this.size - 1);
    this.#numbers.pop();
    this.#times.pop();
    if (last === undefined || this.size === 0) return first;
    let at = 0;
    for (;;) {
      let child = 2 * at + 1;
      const right = this.#at(child + 1);
      let below = this.#at(child);
      if (below === undefined) break;
      if (right !== undefined && isBefore(right, below)) {
        child += 1;
        below = right;
      }
      if (!isBefore(below, last)) break;
      this.#set(at, below);
      at = child;
    }
    this.#set(at, last);
    return first;
  }

  #at(index: number): Due | undefined {
    const number = this.#numbers[index];
    return number === undefined ? undefined : { number, due_ms: this.#times[index] ?? 0 };
  }

  #set(index: number, { number, due_ms }: Due): void {
    this.#numbers[index] = number;
    this.#times[index] = due_ms;
  }
}

function isBefore(one: Due, other: Due): boolean {
  return one.due_ms === other.due_ms ? one.number < other.number : one.due_ms < other.due_ms;
}

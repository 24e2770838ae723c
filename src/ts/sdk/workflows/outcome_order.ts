/** Decides in which order a handler gets the outcomes of its calls, so that every run takes the same path. */
import type { Entry, Journal } from './journal.js';

interface Ready {
  readonly entry: Entry;
  /** Whether this run has recorded the entry. */
  readonly is_new: boolean;
  readonly deliver: () => void;
}

/** Queues the outcomes that the handler has yet to get. Entries go by their index, and unrecorded failures go last. */
export class OutcomeOrder {
  /** Sorted by index. */
  readonly #ready: Ready[] = [];
  readonly #failures: (() => void)[] = [];
  /** The names of the new entries that the handler has got. */
  readonly #delivered: string[] = [];
  readonly #journal: Journal;
  /** The number of new entries that the handler has yet to get. */
  #new_count = 0;

  constructor(journal: Journal) {
    this.#journal = journal;
  }

  /** The number of new entries that the handler has got. */
  get delivered_count(): number {
    return this.#delivered.length;
  }

  /** Whether the handler has got all outcomes so far. */
  get is_empty(): boolean {
    return this.#ready.length + this.#failures.length === 0;
  }

  /** Whether the handler has yet to get an entry of an earlier run that it has asked for. */
  get is_replaying(): boolean {
    return this.#ready.length > this.#new_count;
  }

  /** Adds a call whose entry is finished. */
  addEntry(entry: Entry, is_new: boolean, deliver: () => void): void {
    const before = this.#ready.findLastIndex((each) => each.entry.index <= entry.index);
    this.#ready.splice(before + 1, 0, { entry, is_new, deliver });
    this.#new_count += Number(is_new);
  }

  /** Adds a call that has failed in this run. */
  addFailure(deliver: () => void): void {
    this.#failures.push(deliver);
  }

  /** The name of the new entry that the handler has got, or will get, after the first `count` ones. */
  newEntryAfter(count: number): string | undefined {
    return this.#delivered[count] ?? this.#ready.find(({ is_new }) => is_new)?.entry.name;
  }

  /** Delivers one outcome, and returns whether there was one. While `has_requests`, an earlier entry may still come. */
  deliverNext(has_requests: boolean): boolean {
    const [next] = this.#ready;
    if (next === undefined) {
      const deliver = this.#failures.shift();
      deliver?.();
      return deliver !== undefined;
    }
    if (next.is_new) {
      if (has_requests && next.entry.index > this.#journal.size - this.#new_count) return false;
      this.#new_count -= 1;
      this.#delivered.push(next.entry.name);
    }
    this.#ready.shift();
    next.deliver();
    return true;
  }
}

import { lowerBound } from '../../common/binary_search.js';
import { assert } from '../../errors.js';
import type { QItem } from '../../protocol/messages.js';
import type { HandlingCounts, Outcome } from './handling_counts.js';

/** Limits on the items of one queue that are fetched but cannot be acknowledged yet. */
export interface WindowLimits {
  readonly items_max: number;
  /** Limit on the total size of the items' buffers. The last fetch may exceed it. */
  readonly bytes_max: number;
}

/** The items of one cursor. That is one item, except with the C++ store, which gives a whole Add one cursor. */
interface Entry {
  readonly cursor: bigint;
  /** Sequence number of the fetch that returned the items. */
  readonly fetch: number;
  items: number;
  bytes: number;
  /** One outcome for each finished item. */
  outcomes: readonly Outcome[];
}

const NO_OUTCOMES: readonly Outcome[] = [];
/** Shared outcome arrays, which save an allocation for each entry with a single item. */
const SINGLE_OUTCOME: Readonly<Record<Outcome, readonly Outcome[]>> = {
  handled: ['handled'],
  retried: ['retried'],
  dead_lettered: ['dead_lettered'],
  dropped: ['dropped'],
};

/**
 * The in-flight items of a queue, ordered by cursor. They finish in any order, but only those before the first
 * unfinished item can be acknowledged. If a store rewinds (moves its fetch cursor back, as after a failover) and
 * redelivers items that are still in the window, `add` filters them out.
 */
export class Window {
  readonly #limits: WindowLimits;
  /** Ascending by cursor. */
  readonly #entries: Entry[] = [];
  #fetch_count = 0;
  #items = 0;
  #bytes = 0;

  constructor(limits: WindowLimits) {
    this.#limits = limits;
  }

  get empty(): boolean {
    return this.#entries.length === 0;
  }

  /** The lowest cursor in flight, or null if the window is empty. */
  get first(): bigint | null {
    return this.#entries[0]?.cursor ?? null;
  }

  /** How many items are in flight. */
  get items(): number {
    return this.#items;
  }

  /** The outcome of each cursor through `last`. That of an unfinished one is undefined. */
  outcomesThrough(last: bigint): { readonly cursor: bigint; readonly outcome: Outcome | undefined }[] {
    const entries = this.#entries.filter(({ cursor }) => cursor <= last);
    return entries.map(({ cursor, items, outcomes }) => ({ cursor, outcome: outcomes[items - 1] }));
  }

  /**
   * Returns how many more items may be fetched after the cursor `last`, or 0 if the window is full. Entries after
   * `last` exist only when the store has moved its fetch cursor back. They must be fetched again before they can be
   * acknowledged, so they do not count: a window full of them would never fetch again.
   */
  capacityAfter(last: bigint): number {
    let [items, bytes] = [this.#items, this.#bytes];
    for (let index = this.#entries.length - 1; index >= 0; index -= 1) {
      const entry = this.#entries[index];
      if (entry === undefined || entry.cursor <= last) break;
      items -= entry.items;
      bytes -= entry.bytes;
    }
    return bytes >= this.#limits.bytes_max ? 0 : Math.max(0, this.#limits.items_max - items);
  }

  /** Adds the items of a fetch. Returns those that were not already in flight, in order. */
  add(items: readonly QItem[]): QItem[] {
    this.#fetch_count += 1;
    return items.filter((item) => this.#add(item));
  }

  /** Marks one item of this cursor as finished. */
  finish(cursor: bigint, outcome: Outcome): void {
    const entry = this.#entries[this.#indexOf(cursor)];
    assert(entry?.cursor === cursor, 'an item stays in the window until it is finished');
    assert(entry.outcomes.length < entry.items, 'an item finishes once');
    entry.outcomes = entry.items === 1 ? SINGLE_OUTCOME[outcome] : [...entry.outcomes, outcome];
  }

  /**
   * Removes the finished items at the front, up to and including the cursor `last`, and adds them to `counts`. Returns
   * the last removed cursor, or null.
   */
  takeFinished(last: bigint, counts: Pick<HandlingCounts, 'add'>): bigint | null {
    let taken = 0;
    let through: bigint | null = null;
    for (const { cursor, outcomes, items, bytes } of this.#entries) {
      if (outcomes.length < items || cursor > last) break;
      taken += 1;
      through = cursor;
      counts.add(cursor, outcomes);
      this.#items -= items;
      this.#bytes -= bytes;
    }
    if (taken > 0) this.#entries.splice(0, taken);
    return through;
  }

  /** Returns false if the item was already in flight. */
  #add({ cursor_id: cursor, buffer }: QItem): boolean {
    const index = this.#indexOf(cursor);
    const found = this.#entries[index];
    if (found?.cursor !== cursor) {
      const entry = { cursor, fetch: this.#fetch_count, items: 1, bytes: buffer.length, outcomes: NO_OUTCOMES };
      // Only an item that is redelivered after a rewind belongs before the end.
      if (found === undefined) this.#entries.push(entry);
      else this.#entries.splice(index, 0, entry);
    } else if (found.fetch === this.#fetch_count) {
      found.items += 1;
      found.bytes += buffer.length;
    } else return false;
    this.#items += 1;
    this.#bytes += buffer.length;
    return true;
  }

  /** Returns the index of the first entry whose cursor is at least `cursor`. */
  #indexOf(cursor: bigint): number {
    const entries = this.#entries;
    const first = entries[0];
    const newest = entries.at(-1);
    if (first === undefined || newest === undefined || cursor > newest.cursor) return entries.length;
    if (cursor <= first.cursor) return 0;
    // Cursors are usually consecutive, so try that index first. Gaps can only move the entry to a lower index.
    const high = Math.min(Number(cursor - first.cursor), entries.length - 1);
    if (entries[high]?.cursor === cursor) return high;
    return lowerBound(0, high, (at) => (entries[at]?.cursor ?? 0n) < cursor);
  }
}

import { assert } from '../../errors.js';
import type { QItem } from '../../protocol/messages.js';
import type { HandlingTally, Outcome } from './handling_counts.js';

/** How much one queue may have in flight: fetched, and not to be acknowledged yet. */
export interface WindowLimits {
  readonly items_max: number;
  /** Content of items; a fetch that begins below may go beyond by its own size. */
  readonly bytes_max: number;
}

/** All items of one cursor: one, except from servers that give one cursor to a whole batch. */
interface Entry {
  readonly cursor: bigint;
  /** Number of the fetch that brought them. */
  readonly fetch: number;
  items: number;
  bytes: number;
  /** Of those that are finished. */
  outcomes: readonly Outcome[];
}

const NO_OUTCOMES: readonly Outcome[] = [];
/** What nearly every entry ends with: shared, as there are so many. */
const ONLY: Readonly<Record<Outcome, readonly Outcome[]>> = {
  handled: ['handled'],
  retried: ['retried'],
  dead_lettered: ['dead_lettered'],
  dropped: ['dropped'],
};

/**
 * The items of a queue that are in flight, by cursor. They finish in any order; what may be acknowledged is what lies
 * in front of the first unfinished one. A server that starts again further back delivers items of the window once more:
 * those are known here.
 */
export class Window {
  readonly #limits: WindowLimits;
  /** Ascending by cursor. */
  readonly #entries: Entry[] = [];
  #fetches = 0;
  #items = 0;
  #bytes = 0;

  constructor(limits: WindowLimits) {
    this.#limits = limits;
  }

  get empty(): boolean {
    return this.#entries.length === 0;
  }

  /** The lowest cursor in flight, null if nothing is. */
  get first(): bigint | null {
    return this.#entries[0]?.cursor ?? null;
  }

  /** How many items are in flight. */
  get items(): number {
    return this.#items;
  }

  /**
   * How many more items may be fetched behind cursor `last`; 0 while the window is full. What lies beyond comes again from a server
   * that started further back: it takes no more room then, and until then it must not keep anything from coming.
   */
  roomBehind(last: bigint): number {
    let [items, bytes] = [this.#items, this.#bytes];
    for (let place = this.#entries.length - 1; place >= 0; place -= 1) {
      const entry = this.#entries[place];
      if (entry === undefined || entry.cursor <= last) break;
      items -= entry.items;
      bytes -= entry.bytes;
    }
    return bytes >= this.#limits.bytes_max ? 0 : Math.max(0, this.#limits.items_max - items);
  }

  /** Takes up the items of a fetch; returns those that were not in flight already, in their order. */
  add(items: readonly QItem[]): QItem[] {
    this.#fetches += 1;
    return items.filter((item) => this.#add(item));
  }

  /** One item of this cursor needs nothing any more. */
  finish(cursor: bigint, outcome: Outcome): void {
    const entry = this.#entries[this.#placeOf(cursor)];
    assert(entry?.cursor === cursor, 'an item stays in the window until it is finished');
    assert(entry.outcomes.length < entry.items, 'an item finishes once');
    entry.outcomes = entry.items === 1 ? ONLY[outcome] : [...entry.outcomes, outcome];
  }

  /**
   * Lets go of the finished items at the front, through cursor `last`, and counts them in `tally`; returns the cursor of the
   * last of them, or null.
   */
  takeFinished(last: bigint, tally: Pick<HandlingTally, 'add'>): bigint | null {
    let taken = 0;
    let through: bigint | null = null;
    for (const { cursor, outcomes, items, bytes } of this.#entries) {
      if (outcomes.length < items || cursor > last) break;
      taken += 1;
      through = cursor;
      tally.add(cursor, outcomes);
      this.#items -= items;
      this.#bytes -= bytes;
    }
    if (taken > 0) this.#entries.splice(0, taken);
    return through;
  }

  /** Whether the item was not in flight already. */
  #add({ cursor_id: cursor, buffer }: QItem): boolean {
    const place = this.#placeOf(cursor);
    const found = this.#entries[place];
    if (found?.cursor !== cursor) {
      const entry = { cursor, fetch: this.#fetches, items: 1, bytes: buffer.length, outcomes: NO_OUTCOMES };
      // Only what a server delivers again from further back does not belong at the end.
      if (found === undefined) this.#entries.push(entry);
      else this.#entries.splice(place, 0, entry);
    } else if (found.fetch === this.#fetches) {
      found.items += 1;
      found.bytes += buffer.length;
    } else return false;
    this.#items += 1;
    this.#bytes += buffer.length;
    return true;
  }

  /** Where the first entry is whose cursor is not below this one. */
  #placeOf(cursor: bigint): number {
    const entries = this.#entries;
    const [first] = entries;
    const newest = entries.at(-1);
    if (first === undefined || newest === undefined || cursor > newest.cursor) return entries.length;
    if (cursor <= first.cursor) return 0;
    // Cursors mostly follow one by one. Where some are missing, the place is further in front.
    let high = Math.min(Number(cursor - first.cursor), entries.length - 1);
    if (entries[high]?.cursor === cursor) return high;
    for (let low = 0; ; ) {
      const middle = (low + high) >>> 1;
      if (low === high) return low;
      if ((entries[middle]?.cursor ?? 0n) < cursor) low = middle + 1;
      else high = middle;
    }
  }
}

import type { RunningDigest } from '../../shared/digest.js';

/** A capacity up to this number of items is never shrunk. */
const CAPACITY_KEPT = 64;

interface Columns {
  readonly cursors: Float64Array;
  readonly checksums: Int32Array;
  /** 1 if the item was in the reply, 0 if it was filtered out. */
  readonly delivered: Uint8Array;
}

const NO_COLUMNS = allocate(0);

/**
 * A FIFO of the cursors and checksums of the items that Gets have scanned ("walked"), whether they were delivered or
 * filtered out. It uses columns, 13 bytes per item, to avoid an object for each item.
 */
export class WalkedItems {
  #columns: Columns = NO_COLUMNS;
  /** Position of the first item that has not been removed. */
  #first = 0;
  #end = 0;

  get length(): number {
    return this.#end - this.#first;
  }

  push(cursor: number, checksum: number, is_delivered: boolean): void {
    if (this.#end === this.#columns.cursors.length) this.reserve(1);
    const { cursors, checksums, delivered } = this.#columns;
    cursors[this.#end] = cursor;
    checksums[this.#end] = checksum;
    delivered[this.#end] = is_delivered ? 1 : 0;
    this.#end += 1;
  }

  /** Appends the items of `others` whose cursor is after `cursor`. */
  pushAfter(cursor: number, others: WalkedItems): void {
    this.reserve(others.length);
    const { cursors, checksums, delivered } = others.#columns;
    for (let i = others.#first; i < others.#end; i += 1) {
      const each = cursors[i] ?? 0;
      if (each > cursor) this.push(each, checksums[i] ?? 0, delivered[i] === 1);
    }
  }

  /** Removes items from the end while their cursor is after `cursor`. */
  dropAfter(cursor: number): void {
    const { cursors } = this.#columns;
    while (this.#end > this.#first && (cursors[this.#end - 1] ?? 0) > cursor) this.#end -= 1;
    this.#shrink();
  }

  /** Moves the items up to cursor `through` into the digest, and returns how many of them were delivered. */
  takeInto(digest: RunningDigest, through: number): number {
    const { cursors, checksums, delivered } = this.#columns;
    let delivered_items = 0;
    for (; this.#first < this.#end; this.#first += 1) {
      const cursor = cursors[this.#first] ?? 0;
      if (cursor > through) break;
      digest.add(cursor, checksums[this.#first] ?? 0);
      delivered_items += delivered[this.#first] ?? 0;
    }
    this.#shrink();
    return delivered_items;
  }

  /** Ensures capacity for `items` more items. */
  reserve(items: number): void {
    const capacity = this.#columns.cursors.length;
    if (this.#end + items <= capacity) return;
    const needed = this.length + items;
    // Compact in place only if that frees at least half of the capacity; otherwise compaction would repeat too often.
    const fits = needed <= capacity && 2 * this.length <= capacity;
    this.#moveInto(fits ? this.#columns : allocate(Math.max(needed, 2 * this.length)));
  }

  #shrink(): void {
    const capacity = this.#columns.cursors.length;
    if (capacity > CAPACITY_KEPT && 4 * this.length < capacity) this.#moveInto(allocate(2 * this.length));
  }

  #moveInto(columns: Columns): void {
    const { cursors, checksums, delivered } = this.#columns;
    columns.cursors.set(cursors.subarray(this.#first, this.#end));
    columns.checksums.set(checksums.subarray(this.#first, this.#end));
    columns.delivered.set(delivered.subarray(this.#first, this.#end));
    this.#columns = columns;
    this.#end = this.length;
    this.#first = 0;
  }
}

function allocate(items: number): Columns {
  return {
    cursors: new Float64Array(items),
    checksums: new Int32Array(items),
    delivered: new Uint8Array(items),
  };
}

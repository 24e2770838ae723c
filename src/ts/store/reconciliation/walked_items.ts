import type { RunningDigest } from '../queue/digest.js';

/** Room for up to so many items is not given back. */
const ROOM_KEPT = 64;

interface Columns {
  readonly cursors: Float64Array;
  readonly checksums: Int32Array;
  /** 1: the item was in the reply; 0: a rule held it back. */
  readonly delivered: Uint8Array;
}

const NO_ROOM = roomFor(0);

/** Items that Gets walked over, in their order: 13 bytes an item, as so many come by that an object for each would cost. */
export class WalkedItems {
  #columns: Columns = NO_ROOM;
  /** Those before it were taken out. */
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

  /** Adds those of `others` that are behind this cursor. */
  pushAfter(cursor: number, others: WalkedItems): void {
    this.reserve(others.length);
    const { cursors, checksums, delivered } = others.#columns;
    for (let i = others.#first; i < others.#end; i += 1) {
      const each = cursors[i] ?? 0;
      if (each > cursor) this.push(each, checksums[i] ?? 0, delivered[i] === 1);
    }
  }

  /** Drops the last items, as long as they are behind this cursor. */
  dropAfter(cursor: number): void {
    const { cursors } = this.#columns;
    while (this.#end > this.#first && (cursors[this.#end - 1] ?? 0) > cursor) this.#end -= 1;
    this.#giveRoomBack();
  }

  /** Takes out the first items, as long as they are not behind this cursor, into the digest; returns how many were delivered. */
  takeInto(digest: RunningDigest, through: number): number {
    const { cursors, checksums, delivered } = this.#columns;
    let delivered_items = 0;
    for (; this.#first < this.#end; this.#first += 1) {
      const cursor = cursors[this.#first] ?? 0;
      if (cursor > through) break;
      digest.add(cursor, checksums[this.#first] ?? 0);
      delivered_items += delivered[this.#first] ?? 0;
    }
    this.#giveRoomBack();
    return delivered_items;
  }

  /** Makes room for so many more. */
  reserve(items: number): void {
    const room = this.#columns.cursors.length;
    if (this.#end + items <= room) return;
    const needed = this.length + items;
    // Moved to the front if at least half of the room is free there: otherwise it would be moved again and again.
    const fits = needed <= room && 2 * this.length <= room;
    this.#moveInto(fits ? this.#columns : roomFor(Math.max(needed, 2 * this.length)));
  }

  #giveRoomBack(): void {
    const room = this.#columns.cursors.length;
    if (room > ROOM_KEPT && 4 * this.length < room) this.#moveInto(roomFor(2 * this.length));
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

function roomFor(items: number): Columns {
  return {
    cursors: new Float64Array(items),
    checksums: new Int32Array(items),
    delivered: new Uint8Array(items),
  };
}

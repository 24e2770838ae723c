import { Heap } from '../collections/heap.js';
import { Delivery, type DeliveryRows, RowField } from './delivery.js';
import { RefField } from './message_ref.js';

/** The queue is compacted once it has this many more gaps than rows. */
const SPARE_GAPS = 64;

/**
 * Some unsettled messages, ordered by a time and then by position. Leases of one duration arrive in that order, so
 * they join a plain queue, and cost no sifting. The others go into a binary heap.
 */
export class DeliveryHeap {
  readonly #rows: DeliveryRows;
  readonly #time_field: number;
  readonly #heap: Heap<number>;
  /** Rows in ascending order, with 0 for a removed one. The heap index of the row at `at` is `~at`. */
  #queue: number[] = [];
  /** The index of the queue's first row. */
  #head = 0;
  #queued = 0;

  constructor(rows: DeliveryRows, time_field: number = RowField.due_ms) {
    this.#rows = rows;
    this.#time_field = time_field;
    this.#heap = new Heap({
      isBefore: (one, other) => this.#isBefore(one, other),
      moved: (row, index) => rows.setHeapIndex(row, index),
    });
  }

  get size(): number {
    return this.#queued + this.#heap.size;
  }

  get first(): Delivery | undefined {
    const queued = this.#queued === 0 ? undefined : this.#queue[this.#head];
    const other = this.#heap.first;
    const row = queued === undefined || (other !== undefined && this.#isBefore(other, queued)) ? other : queued;
    return row === undefined ? undefined : new Delivery(this.#rows, row);
  }

  /** In no particular order. */
  *values(): Generator<Delivery> {
    for (const row of this.#queue) if (row !== 0) yield new Delivery(this.#rows, row);
    for (const row of this.#heap.values()) yield new Delivery(this.#rows, row);
  }

  add(row: number): void {
    if (this.#queued > 0 && this.#isBefore(row, this.#queue.at(-1) ?? 0)) this.#heap.add(row);
    else this.#enqueue(row);
  }

  /** Adds rows that are in ascending order. Once one has joined the queue, the others need no comparison. */
  addAscending(rows: readonly number[]): void {
    const queued = this.#queued;
    for (const row of rows) {
      if (this.#queued > queued) this.#enqueue(row);
      else this.add(row);
    }
  }

  /** Removes a row without comparing it, so its due time may have changed since it was added. */
  remove(row: number): void {
    this.#take(row);
    this.#trimQueue();
  }

  removeAll(rows: readonly number[]): void {
    for (const row of rows) this.#take(row);
    this.#trimQueue();
  }

  /** Removes a row, and leaves a gap if it was in the queue. */
  #take(row: number): void {
    const index = this.#rows.heapIndex(row);
    if (index >= 0) this.#heap.removeAt(index);
    else {
      this.#queue[~index] = 0;
      this.#queued -= 1;
    }
  }

  #trimQueue(): void {
    const queue = this.#queue;
    if (queue.length === 0) return;
    if (this.#queued === 0 || queue.length > 2 * this.#queued + SPARE_GAPS) this.#compact();
    else {
      while (queue[this.#head] === 0) this.#head += 1;
      while (queue.at(-1) === 0) queue.pop();
    }
  }

  #enqueue(row: number): void {
    this.#rows.setHeapIndex(row, ~this.#queue.length);
    this.#queue.push(row);
    this.#queued += 1;
  }

  #compact(): void {
    const old = this.#queue;
    this.#queue = [];
    this.#head = this.#queued = 0;
    for (const row of old) if (row !== 0) this.#enqueue(row);
  }

  #isBefore(one: number, other: number): boolean {
    const rows = this.#rows;
    const later_ms = rows.float(one, this.#time_field) - rows.float(other, this.#time_field);
    return later_ms === 0 ? rows.float(one, RefField.position) < rows.float(other, RefField.position) : later_ms < 0;
  }
}

/**
 * The snapshot section "delayed":
 *
 *   count u32 | newest number u64 | count x (number u64, queue_id i32, due_ms u64, bytes u32, the item as a QItem)
 */

import { DueHeap } from '../../shared/due_heap.js';
import { SectionReader, SectionWriter } from '../../shared/sections.js';

const HEADER_BYTES = 12;
const ENTRY_BYTES = 24;
/** Estimated memory of a delayed item in addition to its bytes. */
const ITEM_OVERHEAD_BYTES = 200;

/** A delayed item in the replicated state. */
export interface DelayedItem {
  /** A serial number within the Paxos group. */
  readonly number: number;
  readonly queue_id: number;
  readonly due_ms: number;
  readonly item: Uint8Array;
}

/**
 * The delayed items of one Paxos group. The state holds a copy of each item, so an item that waits for weeks does not
 * prevent log trimming. The master refuses items that would exceed the configured memory limit.
 *
 * When an item is due, the master proposes an ADD that names its number. Applying that ADD removes the item here, so
 * the item is appended only once even if the ADD is proposed again.
 */
export class GroupDelayed {
  readonly #items = new Map<number, DelayedItem>();
  /** The release schedule, which is not replicated. It may still contain items that have been removed. */
  readonly #heap = new DueHeap();
  #newest = 0;
  #bytes = 0;

  get count(): number {
    return this.#items.size;
  }

  /** Estimated memory use. */
  get bytes(): number {
    return this.#bytes;
  }

  /** All delayed items, by ascending number. */
  all(): Iterable<DelayedItem> {
    return this.#items.values();
  }

  /** The earliest due time among the items that `due` has not returned, or Infinity if there are none. */
  get next_due_ms(): number {
    this.#skipTaken();
    return this.#heap.first?.due_ms ?? Number.POSITIVE_INFINITY;
  }

  /** Stores a copy of an item. */
  keep(queue_id: number, due_ms: number, item: Uint8Array): void {
    this.#newest += 1;
    this.#include({ number: this.#newest, queue_id, due_ms, item: Uint8Array.from(item) });
  }

  /** Continues the serial numbers after the one that `raise` returns for the newest. */
  skipNumbers(raise: (counter: number) => number): void {
    this.#newest = raise(this.#newest);
  }

  /** Removes an item that is being appended to its queue. Returns whether it was present. */
  take(number: number): boolean {
    const item = this.#items.get(number);
    if (item === undefined) return false;
    this.#items.delete(number);
    this.#bytes -= delayedBytes(item.item);
    this.#skipTaken();
    return true;
  }

  /**
   * Takes due items off the schedule, earliest first, up to `items_max` and `bytes_max`. The first item may exceed
   * `bytes_max`. The items stay in the replicated state until `take`; pass them to `requeue` if appending fails.
   */
  due(now_ms: number, items_max: number, bytes_max: number): DelayedItem[] {
    const found: DelayedItem[] = [];
    let bytes = 0;
    while (this.next_due_ms <= now_ms && found.length < items_max) {
      const item = this.#items.get(this.#heap.first?.number ?? 0);
      if (item === undefined || (found.length > 0 && bytes + item.item.length > bytes_max)) break;
      this.#heap.pop();
      found.push(item);
      bytes += item.item.length;
    }
    return found;
  }

  /** Puts items back on the schedule, except those that have been removed in the meantime. */
  requeue(items: readonly DelayedItem[]): void {
    for (const item of items) if (this.#items.has(item.number)) this.#enterHeap(item);
  }

  encode(): Uint8Array {
    if (this.#newest === 0) return new Uint8Array(0);
    const writer = new SectionWriter(HEADER_BYTES + this.#bytes).counted().u64(this.#newest);
    for (const { number, queue_id, due_ms, item } of this.#items.values()) {
      writer.reserve(ENTRY_BYTES + item.length);
      writer.u64(number).i32(queue_id).u64(due_ms).u32(item.length).raw(item);
    }
    return writer.finish(this.#items.size);
  }

  /** Decodes the section, which may be absent. Throws LOG_CORRUPT. */
  static decode(section: Uint8Array | undefined): GroupDelayed {
    const delayed = new GroupDelayed();
    if (section === undefined || section.length === 0) return delayed;
    const reader = new SectionReader(section, 'snapshot');
    let left = reader.u32();
    delayed.#newest = reader.u64();
    for (; left > 0; left -= 1) {
      const [number, queue_id, due_ms] = [reader.u64(), reader.i32(), reader.u64()];
      delayed.#include({ number, queue_id, due_ms, item: Uint8Array.from(reader.bytes(reader.u32())) });
    }
    reader.end();
    return delayed;
  }

  #include(item: DelayedItem): void {
    this.#items.set(item.number, item);
    this.#enterHeap(item);
    this.#bytes += delayedBytes(item.item);
  }

  /** The heap entry omits the item's bytes, because it can outlive the item until all earlier entries are popped. */
  #enterHeap({ number, due_ms }: DelayedItem): void {
    this.#heap.push({ number, due_ms });
  }

  #skipTaken(): void {
    while (this.#heap.first !== undefined && !this.#items.has(this.#heap.first.number)) this.#heap.pop();
  }
}

/** Estimates the memory that a delayed item uses. */
export function delayedBytes(item: Uint8Array): number {
  return ITEM_OVERHEAD_BYTES + item.length;
}

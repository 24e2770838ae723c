/**
 * The items of one Paxos group that are kept aside until they are due. Replicated state with the items' bytes in it, so that an item
 * that waits for weeks keeps no log; the master refuses what would be more than the operator's limit. When an item is due, the
 * master proposes an ADD that names its number: whoever applies it first takes the item out, so it is appended once, however often
 * that is proposed. In a checkpoint it is the section "delayed":
 *
 *   items u32 | number of the newest item u64 | items x (number u64, queue_id i32, due u64, ms, bytes u32, the item as a QItem)
 */
import { SectionReader, SectionWriter } from '../queue/sections.js';
import { DueHeap } from './due_heap.js';

const HEADER_BYTES = 12;
const ENTRY_BYTES = 24;
/** What an item takes besides its bytes, about. */
const ITEM_OVERHEAD_BYTES = 200;

/** An item that waits. */
export interface DelayedItem {
  /** Of its Paxos group; later items have higher ones. */
  readonly number: number;
  readonly queue_id: number;
  readonly due_ms: number;
  readonly item: Uint8Array;
}

/** See the head of this file. */
export class GroupDelayed {
  readonly #items = new Map<number, DelayedItem>();
  /** Items that were taken out may still be in it. */
  readonly #heap = new DueHeap();
  #newest = 0;
  #bytes = 0;

  get count(): number {
    return this.#items.size;
  }

  /** Memory that the items take, about. */
  get bytes(): number {
    return this.#bytes;
  }

  /** By ascending number. */
  all(): Iterable<DelayedItem> {
    return this.#items.values();
  }

  /** When the next item is due that `due` has not returned; Infinity: none. */
  get next_due_ms(): number {
    this.#skipTaken();
    return this.#heap.first?.due_ms ?? Number.POSITIVE_INFINITY;
  }

  /** Keeps an item aside; its bytes are copied. */
  keep(queue_id: number, due_ms: number, item: Uint8Array): void {
    this.#newest += 1;
    this.#include({ number: this.#newest, queue_id, due_ms, item: Uint8Array.from(item) });
  }

  /** Takes an item out, because it is appended. Returns whether it was there. */
  take(number: number): boolean {
    const item = this.#items.get(number);
    if (item === undefined) return false;
    this.#items.delete(number);
    this.#bytes -= delayedBytes(item.item);
    this.#skipTaken();
    return true;
  }

  /**
   * The items that are due, the earliest first, each once: who could not append them gives them back. At least one, then no more
   * than `items_max` and `bytes_max`. They stay here until they are taken out; this is about whose turn it is, not replicated.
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

  /** These are due still, unless they were taken out meanwhile. */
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

  /** Throws LOG_CORRUPT. */
  static decode(section: Uint8Array | undefined): GroupDelayed {
    const delayed = new GroupDelayed();
    if (section === undefined || section.length === 0) return delayed;
    const reader = new SectionReader(section, 'snapshot');
    let left = reader.u32();
    delayed.#newest = reader.u64();
    for (; left > 0; left -= 1) {
      const place = { number: reader.u64(), queue_id: reader.i32(), due_ms: reader.u64() };
      delayed.#include({ ...place, item: Uint8Array.from(reader.bytes(reader.u32())) });
    }
    reader.end();
    return delayed;
  }

  #include(item: DelayedItem): void {
    this.#items.set(item.number, item);
    this.#enterHeap(item);
    this.#bytes += delayedBytes(item.item);
  }

  /** Without the bytes: an item that was taken out may stay in the heap for as long as one that is due before it. */
  #enterHeap({ number, due_ms }: DelayedItem): void {
    this.#heap.push({ number, due_ms });
  }

  #skipTaken(): void {
    while (this.#heap.first !== undefined && !this.#items.has(this.#heap.first.number)) this.#heap.pop();
  }
}

/** What an item takes in memory while it waits, about. */
export function delayedBytes(item: Uint8Array): number {
  return ITEM_OVERHEAD_BYTES + item.length;
}

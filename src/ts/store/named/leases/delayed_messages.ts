import { DueHeap } from '../../shared/due_heap.js';
import type { SectionReader } from '../../shared/sections.js';
import type { MessageRef } from './message_ref.js';
import { MessageTable } from './message_table.js';

/** The messages of a partition that are not due yet. The time of each reference is its due time. */
export class DelayedMessages {
  /** Change it only through the methods of this class. */
  readonly table = new MessageTable();
  /** May hold cancelled messages, but never as its first entry. */
  #heap = new DueHeap();

  /** The earliest due time, or Infinity if there is no message. */
  get next_due_ms(): number {
    return this.#heap.first?.due_ms ?? Number.POSITIVE_INFINITY;
  }

  add(ref: MessageRef): void {
    this.table.append(ref);
    this.#heap.push({ number: ref.position, due_ms: ref.time_ms });
  }

  /** Removes and returns the message that is due first, if it is due at `wall_ms`. */
  takeDue(wall_ms: number): MessageRef | undefined {
    const first = this.#heap.first;
    if (first === undefined || first.due_ms > wall_ms) return undefined;
    const ref = this.table.get(first.number);
    this.remove(first.number);
    return ref;
  }

  remove(position: number): void {
    this.table.remove(position);
    if (this.#heap.size > 2 * this.table.count) this.#rebuildHeap();
    while (this.#heap.size > 0 && this.table.get(this.#heap.first?.number ?? 0) === undefined) this.#heap.pop();
  }

  clear(): void {
    this.table.clear();
    this.#rebuildHeap();
  }

  /** Fills an empty collection from the encoding of its table. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    this.table.decode(reader);
    this.#rebuildHeap();
  }

  #rebuildHeap(): void {
    this.#heap = new DueHeap();
    for (const { position, time_ms } of this.table.from(0)) this.#heap.push({ number: position, due_ms: time_ms });
  }
}

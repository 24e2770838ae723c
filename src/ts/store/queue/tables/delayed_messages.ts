import { DueHeap } from '../../shared/due_heap.js';
import type { SectionReader } from '../../shared/sections.js';
import { NumberMap } from '../collections/number_map.js';
import type { MessageRef } from './message_ref.js';
import { MessageTable } from './message_table.js';

/** Is told of each message that is added, or removed if `sign` is -1. `clear` and `decode` do not call it. */
type DelayListener = (ref: MessageRef, sign: 1 | -1) => void;

/** The messages of a partition that are not due yet. The time of each reference is its due time. */
export class DelayedMessages {
  /** Change it only through the methods of this class. */
  readonly table = new MessageTable();
  readonly #onChange: DelayListener | undefined;
  /** May hold cancelled messages, but never as its first entry. */
  #heap = new DueHeap();

  /** The number of messages of each lane except lane 0. */
  #lanes = new NumberMap();

  /** No message is due later than this. */
  #latest_due_ms = 0;
  /** The same for each key. It is no replicated state, and exists only while `dueBehindKey` needs it. */
  #latest_by_key: NumberMap | undefined;

  constructor(onChange?: DelayListener) {
    this.#onChange = onChange;
  }

  /** The number of different lanes except lane 0. Each may become a tenant in every group once its messages are due. */
  get lane_count(): number {
    return this.#lanes.size;
  }

  /** The earliest due time, or Infinity if there is no message. */
  get next_due_ms(): number {
    return this.#heap.first?.due_ms ?? Number.POSITIVE_INFINITY;
  }

  add(ref: MessageRef): void {
    this.table.append(ref);
    this.#countLane(ref.lane, 1);
    this.#onChange?.(ref, 1);
    this.#heap.push({ number: ref.position, due_ms: ref.time_ms });
    this.#noteDue(ref.key_hash, ref.time_ms);
  }

  /** Returns the earliest time from `due_ms` on at which a new message overtakes no delayed one of its key. */
  dueBehindKey(key_hash: number, due_ms: number): number {
    if (due_ms >= this.#latest_due_ms) {
      this.#latest_by_key = undefined;
      return due_ms;
    }
    // The map keeps the keys of messages that have left, so it starts again once those are the majority.
    if (this.#latest_by_key === undefined || this.#latest_by_key.size > 2 * this.table.count) {
      this.#latest_by_key = new NumberMap();
      for (const ref of this.table.from(0)) this.#noteDue(ref.key_hash, ref.time_ms);
    }
    return Math.max(due_ms, this.#latest_by_key.get(key_hash));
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
    const ref = this.table.get(position);
    if (ref === undefined) return;
    this.#countLane(ref.lane, -1);
    this.#onChange?.(ref, -1);
    this.table.remove(position);
    if (this.#heap.size > 2 * this.table.count) this.#rebuildHeap();
    while (this.#heap.size > 0 && this.table.get(this.#heap.first?.number ?? 0) === undefined) this.#heap.pop();
  }

  clear(): void {
    this.table.clear();
    this.#lanes = new NumberMap();
    this.#rebuildHeap();
  }

  /** Fills an empty collection from the encoding of its table. Throws LOG_CORRUPT. */
  decode(reader: SectionReader): void {
    this.table.decode(reader);
    if (this.table.lane_count > 0) this.table.scan((_position, _key_hash, lane) => this.#countLane(lane, 1));
    this.#rebuildHeap();
  }

  #countLane(lane: number, change: number): void {
    if (lane !== 0) this.#lanes.set(lane, this.#lanes.get(lane) + change);
  }

  #noteDue(key_hash: number, due_ms: number): void {
    this.#latest_due_ms = Math.max(this.#latest_due_ms, due_ms);
    if (key_hash !== 0) this.#latest_by_key?.set(key_hash, Math.max(due_ms, this.#latest_by_key.get(key_hash)));
  }

  #rebuildHeap(): void {
    this.#heap = new DueHeap();
    this.#latest_due_ms = 0;
    this.#latest_by_key = undefined;
    for (const { position, key_hash, time_ms } of this.table.from(0)) {
      this.#heap.push({ number: position, due_ms: time_ms });
      this.#noteDue(key_hash, time_ms);
    }
  }
}

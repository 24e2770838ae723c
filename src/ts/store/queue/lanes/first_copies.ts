import { ENTRY_BYTES, NumberMap } from '../collections/number_map.js';
import { PositionSet } from '../collections/position_set.js';
import type { MessageRef } from '../tables/message_ref.js';
import type { MessageTable } from '../tables/message_table.js';

/**
 * Finds the redriven references that are the first of their message in a partition's table, because the original has
 * left the history. This index follows from the table, so no snapshot has it.
 */
export class FirstCopies {
  readonly positions = new PositionSet();
  /** The number of redriven references of each id, so that the removal of any other message needs no search. */
  readonly #counts = new NumberMap();
  readonly #messages: MessageTable;
  readonly #redriven: PositionSet;

  constructor(messages: MessageTable, redriven: PositionSet) {
    this.#messages = messages;
    this.#redriven = redriven;
  }

  get memory_bytes(): number {
    return this.positions.bytes + this.#counts.size * ENTRY_BYTES;
  }

  /** Whether the table has a redriven reference to a message. */
  hasCopy(id: number): boolean {
    return this.#counts.size > 0 && this.#counts.get(id) > 0;
  }

  /** Notes a redriven reference that has been appended to the table. */
  added({ id, position }: MessageRef): void {
    const earlier = this.#counts.get(id);
    this.#counts.set(id, earlier + 1);
    if (earlier === 0 && this.#messages.firstWithId(id, position) === undefined) this.positions.add(position);
  }

  /** Notes that a reference has left the table. */
  removed({ id, position }: MessageRef, is_redriven: boolean): void {
    if (this.#counts.size === 0 || this.#counts.get(id) === 0) return;
    if (is_redriven) this.#counts.set(id, this.#counts.get(id) - 1);
    if (is_redriven && (!this.positions.delete(position) || this.#counts.get(id) === 0)) return;
    const first = this.#messages.firstWithId(id);
    if (first !== undefined && this.#redriven.has(first.position)) this.positions.add(first.position);
  }

  /** Fills an empty index from a table that was decoded or converted. */
  build(): void {
    const ids = Array.from(this.#redriven.from(0), (position) => this.#messages.get(position)?.id ?? 0);
    const seen = new NumberMap();
    for (const { id, position } of this.#messages.withIds(ids)) {
      if (this.#redriven.has(position)) {
        this.#counts.set(id, this.#counts.get(id) + 1);
        if (seen.get(id) === 0) this.positions.add(position);
      }
      seen.set(id, 1);
    }
  }
}

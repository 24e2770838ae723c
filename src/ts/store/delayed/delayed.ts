/** The items of all Paxos groups of a store that are kept aside until they are due. */
import { assert } from '../../errors.js';
import type { GroupSequences } from '../dedup/state.js';
import type { DelayCommand, ItemToDelay } from './command.js';
import { GroupDelayed } from './state.js';

/** Stands in the sequences for the cursor that an item does not have yet. No item gets that far. */
export const CURSOR_DELAYED = Number.MAX_SAFE_INTEGER;

/** What applying a DELAY gives to its proposer. */
export interface DelayResult {
  /** Items that were kept aside now. */
  readonly kept_items: number;
  readonly kept_bytes: number;
  /** Items that are known: those, and what was taken before. */
  readonly known_items: number;
}

/** See the head of this file. */
export class Delayed {
  /** Hears of each Paxos group in which items were kept aside, or came with a checkpoint; must not fail. */
  onKept: (group: number) => void = () => undefined;
  /** Memory for items that are being proposed here. Not replicated. */
  proposed_bytes = 0;
  readonly #groups: GroupDelayed[];

  constructor(groups: number) {
    this.#groups = Array.from({ length: groups }, () => new GroupDelayed());
  }

  get count(): number {
    return this.#groups.reduce((sum, { count }) => sum + count, 0);
  }

  /** Memory that the items take, about. */
  get bytes(): number {
    return this.#groups.reduce((sum, { bytes }) => sum + bytes, 0);
  }

  of(group: number): GroupDelayed {
    const delayed = this.#groups[group];
    assert(delayed !== undefined, 'the group exists');
    return delayed;
  }

  restore(group: number, delayed: GroupDelayed): void {
    this.#groups[group] = delayed;
    if (delayed.count > 0) this.onKept(group);
  }

  /** Keeps the items aside that were not taken before. `sequences` are those of the Paxos group. */
  apply(group: number, command: DelayCommand, sequences: GroupSequences): DelayResult {
    const { queue_id, producer, settled_below, items, time_ms } = command;
    const delayed = this.of(group);
    let kept_items = 0;
    let kept_bytes = 0;
    const keep = (item: ItemToDelay | undefined): number => {
      assert(item !== undefined, 'there is a sequence for each item');
      delayed.keep(queue_id, item.due_ms, item.item);
      kept_items += 1;
      kept_bytes += item.item.length;
      return CURSOR_DELAYED;
    };
    let known_items = items.length;
    if (producer === null) for (const item of items) keep(item);
    else {
      const runs = items.map(({ sequence }) => ({ first: sequence, items: 1 }));
      const taken = sequences.take(queue_id, { producer, settled_below, runs }, time_ms, (position) =>
        keep(items[position]),
      );
      known_items = taken.filter(({ cursor }) => cursor === CURSOR_DELAYED).length;
    }
    if (kept_items > 0) this.onKept(group);
    return { kept_items, kept_bytes, known_items };
  }
}

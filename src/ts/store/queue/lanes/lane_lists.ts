import { lowerBound } from '../../../common/binary_search.js';
import type { PositionSet } from '../collections/position_set.js';
import type { MessageTable } from '../tables/message_table.js';

/** The estimated memory of a list without its positions, and of each position. */
export const LIST_BYTES = 200;
const POSITION_BYTES = 12;
/** A search that has missed this many positions in a row jumps to the next member of its set. */
const MISSES_MAX = 64;

interface LaneList {
  /** In ascending order. Some of them have left the table. */
  positions: number[];
  /** The number of positions that are still in the table. */
  count: number;
  /** The positions before this index have all left the table. */
  start: number;
}

/** The positions of the messages of each lane except lane 0. All groups share the lists, and no snapshot has them. */
export class LaneLists {
  readonly #messages: MessageTable;
  readonly #lists = new Map<number, LaneList>();

  constructor(messages: MessageTable) {
    this.#messages = messages;
  }

  /** The number of lanes that have messages. */
  get count(): number {
    return this.#lists.size;
  }

  /** The estimated memory of the lists. */
  get memory_bytes(): number {
    return this.#lists.size * LIST_BYTES + this.#messages.lane_count * POSITION_BYTES;
  }

  /** Notes a message that has been appended to the table. */
  added(lane: number, position: number): void {
    const list = this.#lists.get(lane);
    if (list === undefined) this.#lists.set(lane, { positions: [position], count: 1, start: 0 });
    else {
      list.positions.push(position);
      list.count += 1;
    }
  }

  /** Notes a message that has been removed from the table. */
  removed(lane: number, position: number): void {
    const list = this.#lists.get(lane);
    if (list === undefined) return;
    list.count -= 1;
    if (list.positions[list.start] === position) list.start += 1;
    if (list.count === 0) this.#lists.delete(lane);
    else if (list.positions.length > 2 * list.count) {
      const rest = list.positions.slice(list.start);
      list.positions = rest.length === list.count ? rest : rest.filter((each) => this.#messages.has(each));
      list.start = 0;
    }
  }

  /** The position of the newest message of a lane, or undefined if it has none. */
  newest(lane: number): number | undefined {
    return this.#lists.get(lane)?.positions.findLast((each) => this.#messages.has(each));
  }

  /** The first message of a lane, from `first` to `last`, that is in a set. Infinity if there is none. */
  firstIn(lane: number, first: number, last: number, set: PositionSet): number {
    const { positions = [], start = 0 } = this.#lists.get(lane) ?? {};
    for (let at = indexFrom(positions, start, first), misses = 1; at < positions.length; misses += 1) {
      const position = positions[at] ?? 0;
      if (position > last) break;
      if (set.has(position)) return position;
      at = misses % MISSES_MAX === 0 ? indexFrom(positions, at, set.firstFrom(position)) : at + 1;
    }
    return Number.POSITIVE_INFINITY;
  }
}

/** The first index from `start` on at which some ascending positions reach `first`. */
function indexFrom(positions: readonly number[], start: number, first: number): number {
  return lowerBound(start, positions.length, (at) => (positions[at] ?? 0) < first);
}

/** Selects the messages whose records one request of a search may read. */
import type { ListMessagesRequest } from '../../../../../protocol/messages.js';
import type { MessageState } from '../../../../../protocol/queues/methods.js';
import type { LaneGroup } from '../../../../queue/lanes/lane_group.js';
import type { Partition } from '../../../../queue/partition.js';
import type { MessageRef } from '../../../../queue/tables/message_ref.js';
import { refInState, sourcesOf } from '../browse.js';
import { placesOf, refAt } from '../finished_order.js';
import { messageFilter } from '../message_filter.js';

/** How far a search has come. */
export interface Progress {
  /** The last place that it has examined. Only the places of finished messages have a time. */
  readonly cursor: number;
  readonly time_ms: number;
  /** The number of messages of the listed state up to there. */
  readonly scanned: number;
}

/** The messages at the next places of a listing that have its key and its tenant. */
export class Candidates {
  readonly refs: MessageRef[] = [];
  /** The progress after all places. */
  readonly end = { cursor: 0, time_ms: 0, scanned: 0 };
  /** Whether the listing has further places. */
  has_more = false;
  /** The three numbers of each candidate's progress. */
  readonly #progress: number[] = [];
  readonly #isSelected: (ref: MessageRef) => boolean;
  #places_left: number;

  constructor(
    partition: Partition,
    group: LaneGroup | undefined,
    state: MessageState,
    request: ListMessagesRequest,
    places_max: number,
  ) {
    this.#isSelected = messageFilter(partition, request);
    this.#places_left = places_max;
    if (state === 'settled') this.#addFinished(partition, group, request);
    else this.#addInState(partition, group, state, request.after + 1);
  }

  /** The progress after the candidate with this index. */
  progressAt(index: number): Progress {
    const [cursor = 0, time_ms = 0, scanned = 0] = this.#progress.slice(3 * index, 3 * index + 3);
    return { cursor, time_ms, scanned };
  }

  /** Merges the lists of a state by position. */
  #addInState(partition: Partition, group: LaneGroup | undefined, state: MessageState, from: number): void {
    const lists = sourcesOf(partition, group, state, from).map((source) => {
      const rest = source[Symbol.iterator]();
      return { rest, head: rest.next() };
    });
    while (!this.has_more) {
      let first: (typeof lists)[number] | undefined;
      let position = Number.POSITIVE_INFINITY;
      for (const list of lists) {
        if (list.head.done || list.head.value.position >= position) continue;
        first = list;
        position = list.head.value.position;
      }
      if (first === undefined) return;
      const ref = refInState(first.head.value, state);
      this.#add(position, 0, ref);
      first.head = first.rest.next();
    }
  }

  #addFinished(partition: Partition, group: LaneGroup | undefined, request: ListMessagesRequest): void {
    const { through_ms, descending } = request;
    for (const { cursor, time_ms, position } of placesOf(partition, group, request)) {
      if (this.has_more || (through_ms !== 0 && (descending ? time_ms < through_ms : time_ms > through_ms))) return;
      const ref = refAt(partition, position);
      this.#add(cursor, time_ms, ref && mayHaveFinished(partition, group, ref) ? ref : undefined);
    }
  }

  /** `ref` is undefined if the place has no message of the state. */
  #add(cursor: number, time_ms: number, ref: MessageRef | undefined): void {
    this.has_more = this.#places_left <= 0;
    if (this.has_more) return;
    this.#places_left -= 1;
    this.end.cursor = cursor;
    this.end.time_ms = time_ms;
    if (ref === undefined) return;
    this.end.scanned += 1;
    if (!this.#isSelected(ref)) return;
    this.refs.push(ref);
    this.#progress.push(cursor, time_ms, this.end.scanned);
  }
}

/** Rules out most unfinished messages, for much less than their status would cost. */
function mayHaveFinished(partition: Partition, group: LaneGroup | undefined, { id, position }: MessageRef): boolean {
  if (group === undefined) return position < partition.history_end || partition.sparse !== null;
  return !group.unsettled.has(id);
}

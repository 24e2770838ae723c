/**
 * The order of a list of finished messages in one partition. A message comes at the time of its last end in the group's
 * `EndLog`. One that has none there comes at the time at which it became ready, and before the ends of that time.
 */
import type { ListMessagesRequest } from '../../../../protocol/messages.js';
import { PositionSet } from '../../../queue/collections/position_set.js';
import type { LaneGroup } from '../../../queue/lanes/lane_group.js';
import type { Partition } from '../../../queue/partition.js';
import type { EndLog } from '../../../queue/tables/end_log.js';
import type { MessageRef } from '../../../queue/tables/message_ref.js';

/** The cursor of a recorded end is its number plus this, which is above every position. */
const FIRST_END_CURSOR = 2 ** 52;
const LAST = Number.POSITIVE_INFINITY;
/**
 * The time of the places of messages that a group has ended before they were due, for which no time is stored. It precedes
 * every real time. The times before it must stay above 0, which stands for no time in a request.
 */
const NOT_DUE_MS = 2;
const NO_POSITIONS = new PositionSet();

/** A place in the list. Places are ordered by `time_ms`, and then by `cursor`. */
export interface Place {
  readonly time_ms: number;
  readonly cursor: number;
  /** The position of a message that may have the requested outcome, or 0 if the place is known to have none. */
  readonly position: number;
}

/**
 * Iterates over the places from the start of a page on. The partition must not change meanwhile. They also
 * cover the messages that the group has ended, and that are still delayed for other groups.
 */
export function* placesOf(
  partition: Partition,
  group: LaneGroup | undefined,
  request: ListMessagesRequest,
): Generator<Place> {
  if (group === undefined) return yield* historyPlaces(partition, group, request);
  const { after, from_ms, descending } = request;
  const is_at_start = after === 0 && from_ms === 0;
  const is_before = is_at_start ? !descending : from_ms !== 0 && from_ms < NOT_DUE_MS;
  if (from_ms === NOT_DUE_MS) {
    yield* notDuePlaces(partition, group, after, descending);
    if (!descending) yield* historyPlaces(partition, group, { ...request, after: 0, from_ms: 0 });
    return;
  }
  if (is_before && !descending) yield* notDuePlaces(partition, group, 0, false);
  yield* historyPlaces(partition, group, request);
  if (!is_before && descending) yield* notDuePlaces(partition, group, 0, true);
}

/** The message at a place. */
export function refAt({ messages, delayed }: Partition, position: number): MessageRef | undefined {
  return position === 0 ? undefined : (messages.get(position) ?? delayed.table.get(position));
}

function* notDuePlaces(
  { delayed, sparse }: Partition,
  group: LaneGroup,
  after: number,
  descending: boolean,
): Generator<Place> {
  if (!group.aborts?.delayed_count && sparse?.purged_delays.of(group.entry.group_id) === undefined) return;
  const start = descending ? (after || LAST) - 1 : after + 1;
  for (const { id, position } of delayed.table.select(start, descending ? -1 : 1, NO_POSITIONS, false)) {
    const has_ended = group.hasPurgedDelayed(position) || group.isAborted(id);
    yield { time_ms: NOT_DUE_MS, cursor: position, position: has_ended ? position : 0 };
  }
}

function* historyPlaces(
  partition: Partition,
  group: LaneGroup | undefined,
  request: ListMessagesRequest,
): Generator<Place> {
  const index = group && indexOf(partition, group, request.outcome);
  const ends = group?.ends ?? undefined;
  const start = startOf(partition, ends, request);
  const step = request.descending ? -1 : 1;
  const recorded = ends?.from(start.number, step);
  let end = recorded?.next().value;
  function* endsUntil(time_ms: number): Generator<Place> {
    for (; end && (step > 0 ? end.ended_ms < time_ms : end.ended_ms >= time_ms); end = recorded?.next().value) {
      const { number, position, ended_ms } = end;
      const is_candidate = index?.has(position) !== false && ends?.isLast(position, number);
      yield { time_ms: ended_ms, cursor: FIRST_END_CURSOR + number, position: is_candidate ? position : 0 };
    }
  }
  const set = new PositionSet().addAll(index ?? group?.in_backlog ?? NO_POSITIONS);
  if (index === undefined) set.addAll(ends?.positions ?? NO_POSITIONS);
  else set.deleteAll(ends?.positions ?? NO_POSITIONS);
  for (const { position, time_ms } of partition.messages.select(start.position, step, set, index !== undefined)) {
    yield* endsUntil(time_ms);
    yield { time_ms, cursor: position, position };
  }
  yield* endsUntil(step * LAST);
}

/** The position in the table, and the number in the log of ends, at which a page starts. */
function startOf(
  { messages }: Partition,
  ends: EndLog | undefined,
  { after, from_ms, descending }: ListMessagesRequest,
): { position: number; number: number } {
  const step = descending ? -1 : 1;
  // Each function gives the first place at or after a time, or in descending order the last place before it.
  const positionAt = (time_ms: number): number => (messages.firstSince(time_ms)?.position ?? LAST) - Number(descending);
  const numberAt = (time_ms: number): number => (ends?.numberAt(time_ms) ?? 0) - Number(descending);
  if (after === 0) {
    const time_ms = descending ? (from_ms || LAST) + 1 : from_ms;
    return { position: positionAt(time_ms), number: numberAt(time_ms) };
  }
  if (after < FIRST_END_CURSOR)
    return { position: after + step, number: numberAt(from_ms || (messages.firstFrom(after)?.time_ms ?? LAST)) };
  const number = after - FIRST_END_CURSOR;
  const [end] = ends?.from(number, 1) ?? [];
  return { position: positionAt((from_ms || (end?.ended_ms ?? LAST)) + 1), number: number + step };
}

/** A set that has the first position of every message with an outcome, if the group has such a set. */
function indexOf({ shared, sparse }: Partition, group: LaneGroup, outcome: string): PositionSet | undefined {
  const { purged, expired, skipped } = group.outcomes.bulk;
  const indexes: Readonly<Record<string, PositionSet>> = {
    aborted: group.sparse?.aborted ?? NO_POSITIONS,
    replaced: sparse?.replaced ?? NO_POSITIONS,
    // These sets lack the messages that have ended after a redrive.
    ...(shared?.redriven.count === 0 && { purged, expired, skipped }),
  };
  return indexes[outcome];
}

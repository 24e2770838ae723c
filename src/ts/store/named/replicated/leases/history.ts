/** A partition's history: the messages that all groups have settled, kept for replays and for status queries. */
import { PositionSet } from './collections/position_set.js';
import { RECORD_OVERHEAD_BYTES, STEP_MESSAGES_MAX } from './limits.js';
import { type MessageRef, MessageSum } from './message_ref.js';
import type { Partition } from './partition.js';
import type { StepBudget } from './step_budget.js';

/** At level 2: maximum number of messages that one tick trims for their size. */
const TRIM_MESSAGES_MAX = 10 * STEP_MESSAGES_MAX;
/** The cost in steps of removing a message from the history. */
const TRIM_COST = 0.1;

/** The estimated log space that some messages take. */
export function logBytes({ count, bytes }: MessageSum): number {
  return bytes + count * RECORD_OVERHEAD_BYTES;
}

/** The messages of a partition's history. */
export function historySum({ messages, history_end, shared }: Partition): MessageSum {
  const sum =
    history_end === Number.POSITIVE_INFINITY ? new MessageSum().merge(messages.sum) : messages.sumBefore(history_end);
  if (shared !== null && shared.groups.length > 0) sum.merge(shared.held_sum, -1);
  return sum;
}

/** The estimated log space of a partition's history, with its results, errors and journals. */
export function historyBytes(partition: Partition): number {
  let bytes = logBytes(historySum(partition));
  if (bytes === 0) return 0;
  for (const { outcomes, unsettled } of partition.shared?.groups ?? []) bytes += outcomes.historyBytes(unsettled.count);
  return bytes + (partition.control?.workflows?.journals.ended_bytes ?? 0);
}

/** The oldest message of the history, if it became ready at or before `through_ms`. */
export function oldestInHistory(partition: Partition, through_ms = Number.POSITIVE_INFINITY): MessageRef | undefined {
  const { messages, shared, history_end } = partition;
  if (shared?.held.count === messages.count) return undefined;
  const [ref] = shared === null ? [messages.first] : messages.outside(shared.held, through_ms);
  return ref !== undefined && ref.position < history_end && ref.time_ms <= through_ms ? ref : undefined;
}

/** Whether a tick would remove history that is older than `history_ms`, or stop keeping a finished workflow. */
export function hasOldHistory(partition: Partition, wall_ms: number): boolean {
  const through_ms = wall_ms - partition.settings.history_ms;
  const kept = partition.control?.workflows?.history;
  if (kept === undefined) return oldestInHistory(partition, through_ms) !== undefined;
  const [oldest] = removable(partition, through_ms);
  return kept.oldest_ms <= through_ms || (oldest !== undefined && oldest.position < partition.history_end);
}

/** From level 3 on: the history up to a time, without the workflows that are kept because they ended later. */
function removable(
  { messages, shared, control }: Partition,
  through_ms = Number.POSITIVE_INFINITY,
): Iterable<MessageRef> {
  const kept = control?.workflows?.history.positions;
  if (shared === null || (messages.first?.time_ms ?? 0) > through_ms) return [];
  return messages.outside(kept?.count ? new PositionSet().addAll(shared.held).addAll(kept) : shared.held, through_ms);
}

/** Removes some of the history that is older than `history_ms` or exceeds `bytes_max`. -1 means no limit on the size. */
export function trimHistory(partition: Partition, bytes_max: number, wall_ms: number, steps: StepBudget): void {
  const { messages, settings, history_end, shared } = partition;
  const through_ms = wall_ms - settings.history_ms;
  if (shared === null) {
    trimFront(partition, bytes_max, through_ms);
    return;
  }
  const workflows = partition.control?.workflows;
  workflows?.history.release(through_ms);
  if (shared.held.count === messages.count) return;
  let excess_bytes = bytes_max < 0 ? 0 : historyBytes(partition) - bytes_max;
  if (workflows && excess_bytes > 0) {
    const [oldest] = removable(partition);
    const is_history = oldest !== undefined && oldest.position < history_end;
    workflows.history.release(is_history ? oldest.time_ms : wall_ms);
  }
  for (const ref of removable(partition, excess_bytes > 0 ? undefined : through_ms)) {
    if (ref.position >= history_end || (excess_bytes <= 0 && ref.time_ms > through_ms) || !steps.take(TRIM_COST))
      return;
    const journal_bytes = workflows?.journals.ended_bytes ?? 0;
    const outcome_bytes = shared.remove(ref) + journal_bytes - (workflows?.journals.ended_bytes ?? 0);
    if (outcome_bytes > 0) steps.take();
    excess_bytes -= ref.length + RECORD_OVERHEAD_BYTES + outcome_bytes;
  }
}

/**
 * In a queue without groups, removes the messages that became ready at or before `through_ms`. Returns how many of them
 * were never consumed.
 */
export function expireWithoutGroups(partition: Partition, through_ms: number, steps: StepBudget): number {
  const { messages, history_end, shared } = partition;
  const before = messages.sumFrom(history_end).count;
  if (shared === null) messages.removeBefore(messages.firstSince(through_ms + 1)?.position ?? Number.POSITIVE_INFINITY);
  else {
    for (
      let ref = messages.first;
      ref !== undefined && ref.time_ms <= through_ms && steps.take(TRIM_COST);
      ref = messages.first
    ) {
      shared.remove(ref);
    }
  }
  const count = before - messages.sumFrom(history_end).count;
  partition.expired += count;
  return count;
}

/** At level 2, the history is the front of the table. */
function trimFront(partition: Partition, bytes_max: number, through_ms: number): void {
  const { messages, history_end } = partition;
  const first_recent = messages.firstSince(through_ms + 1);
  messages.removeBefore(Math.min(history_end, first_recent?.position ?? history_end));
  if (bytes_max < 0) return;
  let excess_bytes = historyBytes(partition) - bytes_max;
  let end = 0;
  let left = TRIM_MESSAGES_MAX;
  for (const { position, length } of messages.from(0)) {
    if (excess_bytes <= 0 || left === 0) break;
    excess_bytes -= length + RECORD_OVERHEAD_BYTES;
    end = position + 1;
    left -= 1;
  }
  messages.removeBefore(end);
}

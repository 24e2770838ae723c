/**
 * A restore forgets what the lost cluster did after the backup. If a message that may have run in that time is aborted,
 * no journal says what is left to undo. It therefore ends as the dead letter `history_lost` instead of as aborted.
 */
import { StepKind } from '../../protocol/queues/workflows.js';
import type { LaneGroup } from './lanes/lane_group.js';
import type { LeaseGroup } from './lease_group.js';
import type { Partition } from './partition.js';
import { type MessageRef, movedRef, withKind } from './tables/message_ref.js';
import { NO_DETAILS } from './tables/outcomes.js';
import { useStayingLetters } from './tables/staying_letters.js';

/** A wait for children is left out, because the lost cluster may have finished those children, and then their parent. */
const WAITS_FOR_TIME_OR_SIGNAL: readonly number[] = [StepKind.sleep, StepKind.signal, StepKind.any_signal];

/** Whether an abort ends a message as `history_lost`. Without `stable_keys`, a mark serves only the deduplication. */
export function hasLostHistory(partition: Partition, id: number): boolean {
  return partition.settings.stable_keys && partition.mayHaveRun(id);
}

/** Whether a group's dead letter of a message is one with `history_lost`. */
export function isLostLetter(group: LeaseGroup | undefined, id: number): boolean {
  return group?.staying_letters?.lost_ids.has(id) === true;
}

/**
 * Marks the unfinished messages, the dead letters and the unhandled messages of a partition that has gone back in time, if
 * its queue has `stable_keys`. A message that is still not due at `restored_ms` cannot have begun.
 */
export function markMayHaveRun(partition: Partition, restored_ms: number): void {
  if (!partition.settings.stable_keys) return;
  const mark = (refs: Iterable<MessageRef>): void => {
    for (const { id } of refs) partition.useControl().may_have_run.add(id);
  };
  for (const group of partition.shared?.groups ?? []) {
    mark(group.refsIn(group.waiting, 0));
    mark(group.refsIn(group.taken, 0));
    mark(group.dead.from(0));
    mark(removedFrom(partition, group));
    if (group.filter !== null) mark(group.refsIn(group.filter.unexamined, 0));
  }
  mark(skippedByAll(partition));
  if (partition.groups.size === 0) mark(partition.messages.from(partition.history_end));
  for (const ref of partition.delayed.table.from(0)) if (ref.time_ms <= restored_ms) mark([ref]);
}

/** The messages that a group has purged or let expire. */
function* removedFrom({ shared }: Partition, group: LaneGroup): Generator<MessageRef> {
  const { outcomes } = group;
  yield* group.refsIn(outcomes.bulk.purged, 0);
  yield* group.refsIn(outcomes.bulk.expired, 0);
  // The end of a redriven copy shows only in its summary.
  for (const copy of shared ? group.refsIn(shared.redriven, 0) : []) {
    const ending = outcomes.summary(copy.id)?.ending;
    if (ending === 'open' || ending === 'expired') yield copy;
  }
}

function skippedByAll({ shared }: Partition): Iterable<MessageRef> {
  const [first, ...others] = shared?.groups ?? [];
  if (first === undefined) return [];
  let positions = first.outcomes.bulk.skipped;
  for (const { outcomes } of others) positions = positions.intersection(outcomes.bulk.skipped);
  return first.refsIn(positions, 0);
}

/**
 * Whether a lost cluster may have finished a message that is unfinished here. A workflow that still waits for a time or
 * a signal counts as unfinished, because its mark can last for months, and the outbox repeats its signals first.
 */
export function mayHaveFinished(partition: Partition, id: number, wall_ms: number): boolean {
  const stillWaits = (group: LeaseGroup): boolean => {
    const wait = group.workflows?.journals.waitOf(group, id);
    return wait !== undefined && WAITS_FOR_TIME_OR_SIGNAL.includes(wait.kind) && wait.time_ms > wall_ms;
  };
  return partition.mayHaveRun(id) && ![...partition.groups.values()].some(stillWaits);
}

/** Runs an abort whose sender knows that the message never began, so that the message can end as aborted. */
export function withKnownHistory<Result>({ control }: Partition, id: number, abort: () => Result): Result {
  const was_marked = control?.may_have_run.delete(id) === true;
  const result = abort();
  // The message may have begun in a group that this abort leaves out.
  if (was_marked) control?.may_have_run.add(id);
  return result;
}

/** Turns a message that an abort has just discarded into the dead letter `history_lost`. */
export function addLostLetter(partition: Partition, group: LaneGroup, ref: MessageRef, attempts: number): void {
  const { wall_ms } = partition;
  for (const earlier of group.dead.withId(ref.id)) group.removeDeadLetter(earlier, false, wall_ms);
  group.dead.append(withKind(movedRef(ref, partition.newPosition(), wall_ms, attempts), ref.kind_hash));
  // Like any dead letter, it must not be replaced by a later send.
  partition.useControl().unique.leased(ref.id);
  const staying = useStayingLetters(group);
  staying.positions.add(group.dead.last_position);
  staying.lost_ids.add(ref.id);
  group.ledger.outcomes.discarded -= 1;
  group.ledger.outcomes.dead_lettered += 1;
  group.outcomes.summarize({ ...ref, attempts }, 'dead_lettered', NO_DETAILS);
}

/** Finds the messages that a lost cluster may have run after its backup. ../../../queue/lost_history.ts says why. */

import { StepKind } from '../../../../protocol/queues/workflows.js';
import type { LaneGroup } from '../../../queue/lanes/lane_group.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import type { MessageRef } from '../../../queue/tables/message_ref.js';
import { workflowsOf } from '../../workflows/state/slot.js';

/** A wait for children is left out, because the lost cluster may have finished those children, and then their parent. */
const WAITS_FOR_TIME_OR_SIGNAL: readonly number[] = [StepKind.sleep, StepKind.signal, StepKind.any_signal];

/**
 * Marks the unfinished messages, the dead letters and the unhandled messages of a partition that has gone back in time, if
 * its queue has `stable_keys`. A message that is still not due at `restored_ms` cannot have begun.
 */
export function markMayHaveRun(partition: Partition, restored_ms: number): void {
  if (!partition.settings.stable_keys) return;
  const mark = (refs: Iterable<MessageRef>): void => {
    for (const { id } of refs) partition.useSparse().may_have_run.add(id);
  };
  for (const group of partition.shared?.groups ?? []) {
    mark(group.refsIn(group.in_backlog, 0));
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
    const wait = workflowsOf(group)?.journals.waitOf(group, id);
    return wait !== undefined && WAITS_FOR_TIME_OR_SIGNAL.includes(wait.kind) && wait.time_ms > wall_ms;
  };
  return partition.mayHaveRun(id) && ![...partition.groups.values()].some(stillWaits);
}

/** Applies the command that redrives dead letters, drops them, or removes those that have moved to another queue. */

import type { DeadLetterCommand } from '../../../../protocol/messages.js';
import type { StepCounts } from '../../../host/changes/records.js';
import type { CommandContext } from '../../../queue/command.js';
import { LaneGroup } from '../../../queue/lanes/lane_group.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import { isLostLetter } from '../../../queue/lost_history.js';
import type { Partition } from '../../../queue/partition.js';
import type { StepBudget } from '../../../queue/step_budget.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import type { MessageRef } from '../../../queue/tables/message_ref.js';
import { isStaying } from '../../../queue/tables/staying_letters.js';
import { hasOpenUndos } from '../../../queue/tables/undo_marks.js';
import { keepAbortForReturn } from '../../workflows/state/hooks.js';
import { restart } from '../../workflows/state/restarts.js';
import { workflowsOf } from '../../workflows/state/slot.js';
import { renewRedriven } from './replayed.js';

/** Removes the dead letters that a command selects, as far as its steps go. */
export function removeDeadLetters(
  partition: Partition,
  group: LeaseGroup,
  command: DeadLetterCommand,
  now: CommandContext,
): StepCounts {
  const { redrive, is_forwarded, from_step_hash, renewal } = command;
  const { selected, ...passed } = select(group, command, now.steps());
  // Redriven messages of one key keep the order in which they died.
  selected.sort((one, other) => one.position - other.position);
  if (is_forwarded) for (const { id } of selected) workflowsOf(group)?.forwarded(group, id);
  if (is_forwarded) for (const { id } of selected) keepAbortForReturn(partition, group, id);
  if (redrive && group instanceof LaneGroup && hasFeature(now.level, 'complete_returns'))
    for (const ref of selected) group.outcomes.restoreError(ref, group.reasons.get(ref.position));
  if (redrive && group instanceof LaneGroup) group.redrives.reblockForRedrive(selected);
  if (group instanceof LaneGroup) for (const ref of selected) group.redrives.endLift(ref);
  // The blocking ones go first, because any other redrive continues a replay, which may replace them.
  const blocking = new Set(selected.filter((ref) => group.placeholderOf(ref) !== undefined));
  for (const ref of [...blocking, ...selected.filter((each) => !blocking.has(each))])
    group.removeDeadLetter(ref, redrive, now.wall_ms);
  // A replay of an ordinary dead letter may be running, and then owns the journal.
  for (const ref of redrive ? selected : [])
    if (blocking.has(ref) || !group.unsettled.has(ref.id)) restart(group, ref.id, from_step_hash, now);
  if (redrive && renewal !== 0) for (const { id } of selected) renewRedriven(group, id, renewal);
  return { count: selected.length, ...passed };
}

/** Finds the dead letters to remove. `next` lies after the last one below `before` that it has skipped. */
function select(
  group: LeaseGroup,
  command: DeadLetterCommand,
  steps: StepBudget,
): { selected: MessageRef[]; left_out: number; next: number } {
  const { ids, positions, before, redrive, is_forwarded } = command;
  // The loop adds the dead letters below `before`, so they are left out here.
  const named = group.dead.withIds(ids).filter((ref) => ref.position >= before);
  named.push(...positions.flatMap((position) => group.dead.get(position) ?? []));
  steps.take(named.length);
  const selected = named.filter((ref) => !skips(group, command, ref));
  let skipped_count = named.length - selected.length;
  const staying = is_forwarded ? group.staying_letters : null;
  let next = staying?.passed_before ?? command.from;
  for (const ref of group.dead.from(next)) {
    if (ref.position >= before || !steps.take()) break;
    if (skips(group, command, ref)) {
      skipped_count += 1;
      next = ref.position + 1;
    } else selected.push(ref);
  }
  if (staying !== null) staying.passed_before = next;
  return { selected, left_out: redrive || is_forwarded ? 0 : skipped_count, next };
}

/** Whether a command leaves a dead letter that it has selected. */
export function skips(
  group: LeaseGroup,
  command: Pick<DeadLetterCommand, 'redrive' | 'is_forwarded' | 'is_forced' | 'only_staying'>,
  letter: MessageRef,
): boolean {
  if (command.is_forwarded) return isStaying(group, letter);
  if (!command.redrive) return !command.is_forced && hasOpenUndos(group, letter.id);
  // A redrive of `history_lost` would only make the same dead letter again.
  return command.only_staying && (!isStaying(group, letter) || isLostLetter(group, letter.id));
}

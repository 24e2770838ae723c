/** Applies the command that aborts one message. */

import type { AbortCommand } from '../../../../protocol/messages.js';
import type { CommandContext } from '../../../queue/command.js';
import type { LaneGroup } from '../../../queue/lanes/lane_group.js';
import type { Partition } from '../../../queue/partition.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import { isUnfinished } from '../../../queue/unfinished.js';
import { statusesOf } from '../../results/state/status.js';
import {
  abortDead,
  abortUnsettled,
  redriveAborted,
  redriveForFinalStep,
  staysInGroup,
} from '../../workflows/state/abort_requests.js';
import { keepAbortForReturn } from '../../workflows/state/hooks.js';
import { workflowsOf } from '../../workflows/state/slot.js';
import { bringBack, leftUnhandled } from '../../workflows/state/unhandled.js';

/** With `spares_dead`, an abort changes no dead letter and no message that has left its group unhandled. */
type Abort = AbortCommand & { readonly spares_dead?: boolean };

/** Aborts a message in a group, or in all if `group_id` is 0. Returns 1 if the abort is its first in one of them. */
export function applyAbort(partition: Partition, group_id: number, command: Abort, now: CommandContext): number {
  const run = (): number => abort(partition, group_id, command, now);
  return command.never_began ? withKnownHistory(partition, command.id, run) : run();
}

function abort(partition: Partition, group_id: number, command: Abort, now: CommandContext): number {
  const { id, is_forced, spares_dead } = command;
  const only = group_id === 0 ? undefined : partition.laneGroup(group_id);
  const selected = only === undefined ? (partition.shared?.groups ?? []) : [only];
  const late_in = is_forced ? [] : selected.filter((group) => workflowsOf(group)?.undos.isTooLate(group, id));
  if (!spares_dead) for (const group of late_in) redriveForFinalStep(partition, group, id, now);
  const others = selected.filter((group) => !late_in.includes(group));
  const unhandled_in = spares_dead ? [] : others.filter((group) => leftUnhandled(partition, group, id));
  for (const group of unhandled_in) bringBack(partition, group, id, now);
  const dead_in = spares_dead ? [] : groupsWithDeadLetter(partition, id, now).filter((group) => others.includes(group));
  const is_open =
    late_in.length === 0 ? partition.isUnsettled(id) : others.some((group) => isUnfinished(partition, group, id));
  if (dead_in.length === 0 && !is_open) return 0;
  const sparse = partition.useSparse();
  const reason = command.reason.length === 0 ? null : now.locate(command.reason);
  let is_first = abortUnsettled(partition, only, id, { reason, is_forced });
  for (const group of dead_in) {
    const stays = staysInGroup(partition, group, id);
    if (is_forced) workflowsOf(group)?.child_lifecycle.giveUp(group, id);
    if (!abortDead(partition, group, id, { reason, is_forced })) {
      workflowsOf(group)?.aborts.repeat(group, id);
      continue;
    }
    is_first = true;
    if (stays) redriveAborted(group, id, now);
    else keepAbortForReturn(partition, group, id);
    if (only === undefined) for (const { position } of partition.copiesOf(id)) sparse.aborted.add(position);
  }
  return Number(is_first);
}

/** The groups in which an abort finds a message dead. A replay that has succeeded, or still may, hides a dead letter. */
function groupsWithDeadLetter(partition: Partition, id: number, now: CommandContext): LaneGroup[] {
  if (!hasFeature(now.level, 'lasting_aborts')) return [];
  return statusesOf(partition, id, now).flatMap(({ group, status: { state, outcome } }) => {
    const is_here = state === 'dead' && outcome !== 'acknowledged';
    const has_moved = outcome === 'dead_lettered' && partition.settings.dead_letter_queue !== '';
    return group !== undefined && (is_here || has_moved) ? partition.laneGroup(group.entry.group_id) : [];
  });
}

/** Runs an abort whose sender knows that the message never began, so that the message can end as aborted. */
function withKnownHistory<Result>({ sparse }: Partition, id: number, abort: () => Result): Result {
  const was_marked = sparse?.may_have_run.delete(id) === true;
  const result = abort();
  // The message may have begun in a group that this abort leaves out.
  if (was_marked) sparse?.may_have_run.add(id);
  return result;
}

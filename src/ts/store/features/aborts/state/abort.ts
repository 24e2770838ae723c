/** Applies the command that aborts one message. */

import type { AbortCommand } from '../../../../protocol/messages.js';
import type { CommandContext } from '../../../queue/command.js';
import type { LaneGroup } from '../../../queue/lanes/lane_group.js';
import { withKnownHistory } from '../../../queue/lost_history.js';
import type { Partition } from '../../../queue/partition.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import { hasStayingLetter } from '../../../queue/tables/staying_letters.js';
import { isUnfinished } from '../../../queue/unfinished.js';
import { statusesOf } from '../../results/state/status.js';
import { restart } from '../../workflows/state/restarts.js';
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
  const late_in = is_forced ? [] : selected.filter((group) => group.workflows?.undos.isTooLate(group, id));
  if (!spares_dead) for (const group of late_in) redriveForFinalStep(partition, group, id, now);
  const others = selected.filter((group) => !late_in.includes(group));
  const unhandled_in = spares_dead ? [] : others.filter((group) => leftUnhandled(partition, group, id));
  for (const group of unhandled_in) bringBack(partition, group, id, now);
  const dead_in = spares_dead ? [] : groupsWithDeadLetter(partition, id, now).filter((group) => others.includes(group));
  const is_open =
    late_in.length === 0 ? partition.isUnsettled(id) : others.some((group) => isUnfinished(partition, group, id));
  if (dead_in.length === 0 && !is_open) return 0;
  const control = partition.useControl();
  const reason = command.reason.length === 0 ? null : now.locate(command.reason);
  let is_first = control.abort(id, only, reason, is_forced);
  for (const group of dead_in) {
    const stays = staysInGroup(partition, group, id);
    if (is_forced) group.workflows?.child_lifecycle.giveUp(group, id);
    if (!control.of(group).markDead(id, reason, is_forced)) {
      group.workflows?.aborts.repeat(group, id);
      continue;
    }
    is_first = true;
    if (stays) redriveAborted(group, id, now);
    else control.of(group).keepForReturn(id);
    if (only === undefined) for (const { position } of partition.copiesOf(id)) control.aborted.add(position);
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

/**
 * Whether an abort may redrive a dead letter at once. A dead-letter queue may have a copy even of a letter that is still
 * here, and only an operator's redrive takes that back.
 */
export function staysInGroup(partition: Partition, group: LaneGroup, id: number): boolean {
  return partition.settings.dead_letter_queue === '' || hasStayingLetter(group, id);
}

/** Answers an abort that is too late. If the message has died in a final step, that step must now succeed or refuse. */
export function redriveForFinalStep(partition: Partition, group: LaneGroup, id: number, now: CommandContext): void {
  const is_dead = group.dead.firstWithId(id) !== undefined && !isUnfinished(partition, group, id);
  if (is_dead && group.workflows?.undos.awaitsFinalStep(group, id) && staysInGroup(partition, group, id))
    redriveAborted(group, id, now);
}

/** Redrives an aborted message. A failed replay leaves a second dead letter, but the clean-up must run only once. */
export function redriveAborted(group: LaneGroup, id: number, now: CommandContext): void {
  const letters = group.dead.withId(id);
  for (const letter of letters) {
    const is_last = letter === letters.at(-1);
    if (is_last) group.outcomes.restoreError(letter, group.reasons.get(letter.position));
    group.removeDeadLetter(letter, is_last, now.wall_ms);
  }
  if (!group.control?.isAborted(id)) restart(group, id, 0, now);
}

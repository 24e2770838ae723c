/**
 * Applies one step of a purge or an abort by filter. The master selects the messages (../master/end_matching.ts),
 * and the command names them by their ids. They may have ended or moved in between, so each is examined again.
 */
import type { EndMessagesCommand } from '../../../../protocol/messages.js';
import type { CommandContext } from '../../../queue/command.js';
import type { LaneGroup } from '../../../queue/lanes/lane_group.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { purgeOneDelayed } from '../../../queue/purge.js';
import { discardReady } from '../../../queue/purge_matching.js';
import { hasOpenUndos } from '../../../queue/tables/undo_marks.js';
import { isUnfinished } from '../../../queue/unfinished.js';
import { workflowsOf } from '../../workflows/state/slot.js';
import { applyAbort } from './abort.js';

/** What happens to a message. Its undos may leave it out, and there is `nothing` to do if it has ended or been aborted. */
export type Effect = 'ends' | 'left_out' | 'nothing';

/** Which action is taken. */
export type Ending = Pick<EndMessagesCommand, 'abort' | 'is_forced'>;

/** Purges or aborts the messages of a command, and counts them. */
export function endMessages(
  partition: Partition,
  group_id: number,
  command: EndMessagesCommand,
  now: CommandContext,
): { count: number; left_out: number } {
  const { ids, abort, reason, is_forced } = command;
  const counts = { count: 0, left_out: 0 };
  // A group that has yet to finish a message must not cost another group its dead letter.
  const fields = { reason, is_forced, never_began: false, change: undefined, spares_dead: true };
  for (const id of ids) {
    const effect = effectOn(partition, group_id, id, command);
    if (effect === 'left_out') counts.left_out += 1;
    if (effect !== 'ends') continue;
    counts.count += 1;
    if (abort) applyAbort(partition, group_id, { id, ...fields }, now);
    else purge(partition, partition.laneGroup(group_id), id);
  }
  now.steps().take(ids.length);
  return counts;
}

/** What a purge or an abort would do to a message now. It changes nothing, so a dry run counts by it too. */
export function effectOn(partition: Partition, group_id: number, id: number, { abort, is_forced }: Ending): Effect {
  if (!abort) {
    const group = partition.group(group_id);
    if (!hasMessage(partition, group, id)) return 'nothing';
    return !is_forced && hasOpenUndos(group, id) ? 'left_out' : 'ends';
  }
  if (group_id === 0 && partition.groups.size === 0) return partition.isUnsettled(id) ? 'ends' : 'nothing';
  const groups = group_id === 0 ? [...partition.groups.values()] : [partition.group(group_id)];
  // A forced abort also ends the clean-up that an earlier abort has started.
  const isAborted = (group: LeaseGroup): boolean => (is_forced ? group.isAborted(id) : group.isAbortRequested(id));
  const open = groups.filter((group) => !isAborted(group) && hasMessage(partition, group, id));
  if (open.length === 0) return 'nothing';
  return !is_forced && open.every((group) => workflowsOf(group)?.undos.isTooLate(group, id)) ? 'left_out' : 'ends';
}

/** Whether a group has yet to finish a message, or will get it after its delay. */
function hasMessage(partition: Partition, group: LeaseGroup, id: number): boolean {
  if (partition.copiesOf(id).length > 0) return isUnfinished(partition, group, id);
  const delayed = partition.delayed.table.firstWithId(id);
  return delayed === undefined ? isUnfinished(partition, group, id) : group.getsDelayed(delayed);
}

/** A dead letter keeps blocking its key, because messages of other kinds may wait behind it. */
function purge(partition: Partition, group: LaneGroup, id: number): void {
  const copies = partition.copiesOf(id);
  const delayed = copies.length === 0 ? partition.delayed.table.firstWithId(id) : undefined;
  if (delayed !== undefined) purgeOneDelayed(partition, group, delayed);
  for (const ref of copies) {
    // An unexamined message enters first, so that the ledger counts it both as entered and as settled.
    if (group.replay.willEnter(ref.position)) group.replay.examine(ref.position);
    if (group.hasYetToSettle(ref.position)) discardReady(partition, group, ref);
  }
}

/**
 * A replay can bring back a message that has left its group unhandled. In a queue with `stable_keys`, aborts and signals
 * therefore still reach it. A repair would otherwise run an order that was cancelled meanwhile, or leave a workflow waiting
 * for a signal that was sent.
 */

import type { CommandContext } from '../../../queue/command.js';
import type { LaneGroup } from '../../../queue/lanes/lane_group.js';
import { isPurgedOrExpired, lastOutcomeOf } from '../../../queue/outcome.js';
import type { Partition } from '../../../queue/partition.js';
import { isUnfinished } from '../../../queue/unfinished.js';
import { countRedrive } from '../../identities/state/identities.js';
import { restart } from './restarts.js';
import { workflowsOf } from './slot.js';

/** Whether a group has purged a message or let it expire, or every group has skipped it. */
export function leftUnhandled(partition: Partition, group: LaneGroup, id: number): boolean {
  if (!partition.settings.stable_keys || group.isAbortRequested(id) || isUnfinished(partition, group, id)) return false;
  if (group.dead.count > 0 && group.dead.firstWithId(id) !== undefined) return false;
  if (!isPurgedOrExpired(partition, group, id)) return isSkippedByAll(partition, id);
  // If only a replay was discarded, the message may have had its effects.
  return !partition.copiesOf(id).some(({ position }) => group.outcomes.finished_before.has(position));
}

/** Whether a group that has finished a message still stores its signals, because a replay or a redrive may follow. */
export function keepsSignals(partition: Partition, group: LaneGroup, id: number): boolean {
  if (!partition.settings.stable_keys || group.isAbortRequested(id)) return false;
  return (
    group.dead.firstWithId(id) !== undefined || hasMoved(partition, group, id) || leftUnhandled(partition, group, id)
  );
}

/** Ends a journal that a signal has created for a message that `keepsSignals`. */
export function endNewJournal(partition: Partition, group: LaneGroup, id: number): void {
  const workflows = workflowsOf(group);
  workflows?.endUnstarted(group, id);
  if (hasMoved(partition, group, id)) workflows?.forwarded(group, id);
}

/** Returns an unhandled message to the backlog, so that an abort treats it like any other: it may have a clean-up to run. */
export function bringBack(partition: Partition, group: LaneGroup, id: number, now: CommandContext): void {
  if (partition.useSparse().purged_delays.restore(group, id)) return;
  const [first] = partition.copiesOf(id);
  if (first === undefined) return;
  countRedrive(group, first.id);
  group.enterAgain(first, now.wall_ms);
  restart(group, id, 0, now);
}

/** A message that another group has taken was not meant for this one. That group may have been deleted since. */
function isSkippedByAll(partition: Partition, id: number): boolean {
  const position = partition.copiesOf(id)[0]?.position ?? 0;
  if (!partition.hasStableKeys(id) || position < partition.last_group_deletion) return false;
  return [...partition.groups.values()].every(
    (group) => !isUnfinished(partition, group, id) && lastOutcomeOf(partition, group, id) === 'skipped',
  );
}

/** Whether a message has left a group for its dead-letter queue. */
function hasMoved(partition: Partition, group: LaneGroup, id: number): boolean {
  if (partition.settings.dead_letter_queue === '' || group.dead.firstWithId(id) !== undefined) return false;
  return lastOutcomeOf(partition, group, id) === 'dead_lettered';
}

/** The commands with which an operator removes messages from a group, or brings them back. */

import type {
  DeadLetterCommand,
  PurgeCommand,
  PurgeMatchingCommand,
  ReplayGroupCommand,
} from '../../../../protocol/messages.js';
import { historyCutError } from '../../../../protocol/queues/errors.js';
import type { ChangeRecords, StepCounts } from '../../../host/changes/records.js';
import type { CommandTable } from '../../../host/partitions/command_call.js';
import { recorded } from '../../../host/partitions/command_call.js';
import type { CommandContext } from '../../../queue/command.js';
import { LaneGroup } from '../../../queue/lanes/lane_group.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { notingPurge, purgeGroup } from '../../../queue/purge.js';
import type { Purged } from '../../../queue/purge_matching.js';
import { purgeMatching } from '../../../queue/purge_matching.js';
import type { StepBudget } from '../../../queue/step_budget.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import { removablePositions } from '../../../queue/tables/undo_marks.js';
import { currentCut } from '../../history/state/history.js';
import { removeDeadLetters } from './dead_letters.js';
import { planRenewal } from './replayed.js';

/** The commands of this feature. */
export const REPLAY_COMMANDS = {
  replay: recorded<ReplayGroupCommand>((replay, { partition, group_id, now }) =>
    applyReplay(partition, partition.group(group_id), replay, now),
  ),
  purge: recorded<PurgeCommand>((purge, { partition, group_id, now }) =>
    applyPurge(partition, partition.group(group_id), purge, now),
  ),
  purge_matching: (purge, { changes, partition, group_id, now }) =>
    purgeOnce(changes, partition, partition.laneGroup(group_id), purge, now.steps()),
  dead_letters: recorded<DeadLetterCommand>((command, { partition, group_id, now }) =>
    removeDeadLetters(partition, partition.group(group_id), command, now),
  ),
} satisfies CommandTable;

function applyReplay(
  partition: Partition,
  group: LeaseGroup,
  replay: ReplayGroupCommand,
  now: CommandContext,
): StepCounts {
  const { only_skipped, renewal } = replay;
  const entered_before = group.ledger.entered.count;
  const from = partition.positionSince(replay.since_ms);
  if (replay.only_purged) {
    const { last_purge, replay: replays } = partition.laneGroup(group.entry.group_id);
    if (replay.purge_id === 0) replays.rewindPurged(from);
    else if (replay.purge_id === last_purge?.id) replays.rewindPurged(from, last_purge.earlier);
    else return { count: 0, left_out: 0 };
    partition.shared?.catchUp(now.steps());
    return { count: replay.estimated_count, left_out: 0 };
  }
  // The client has checked this, but a tick may have cut the history since.
  const cut = hasFeature(now.level, 'replay_plans') ? currentCut(partition, now.wall_ms) : null;
  if (cut !== null && replay.since_ms <= cut.ready_ms) throw historyCutError(cut.limit, cut.ended_ms, cut.ready_ms + 1);
  if (!(group instanceof LaneGroup)) return { count: group.rewind(from), left_out: 0 };
  const selection = group.replay.select(from, only_skipped, renewal !== 0);
  if (selection.restarted.count > 0) planRenewal(group, selection.restarted, renewal);
  const count = group.replay.rewind(selection);
  const left_out = selection.left_out.count;
  partition.shared?.catchUp(now.steps());
  const { filter, ledger } = group;
  if (filter === null) return { count, left_out };
  return {
    count: filter.unexamined.count > 0 ? replay.estimated_count : ledger.entered.count - entered_before,
    left_out,
  };
}

/**
 * Applies a purge, normally in one command. If it must spare workflows with open undos, it examines one message after
 * another, and its `next` says where the following step begins.
 */
function applyPurge(partition: Partition, group: LeaseGroup, purge: PurgeCommand, now: CommandContext): StepCounts {
  const noting = (run: () => StepCounts): StepCounts =>
    notingPurge(partition, group.entry.group_id, purge.purge_id, run);
  if (purge.forget_dedup_ids) partition.dedup.clear();
  if (!purge.is_forced && group instanceof LaneGroup && removablePositions(group) !== undefined) {
    const before = partition.end_position;
    const selection = { all: true, is_forced: false, tenant_hash: 0, key_hash: 0, from: 1, before };
    return { before, ...noting(() => purgeMatching(partition, group, selection, now.steps())) };
  }
  const { count } = noting(() => ({ count: purgeGroup(partition, group) }));
  partition.sparse?.purged_delays.sweep(now.steps());
  partition.shared?.catchUp(now.steps());
  return { count };
}

/** Applies one step of a purge, unless it has a record. A step without progress gets none, because it is sent again. */
function purgeOnce(
  changes: ChangeRecords,
  partition: Partition,
  group: LaneGroup,
  command: PurgeMatchingCommand,
  steps: StepBudget,
): Purged {
  const { change, from } = command;
  const earlier = change && changes.find(change.key);
  if (earlier !== undefined) return { count: earlier.count, left_out: earlier.left_out, next: earlier.before };
  const purged = notingPurge(partition, group.entry.group_id, command.purge_id, () =>
    purgeMatching(partition, group, command, steps),
  );
  const { count, left_out, next } = purged;
  if (change !== undefined && next !== from) changes.add({ ...change, count, left_out, before: next });
  return purged;
}

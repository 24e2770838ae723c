/** The ReplayGroup method, which delivers the messages of the history again, and PlanReplay, which only looks. */

import { LONG_TASKS } from '../../../../common/throttling/turn_budget.js';
import type {
  ChangeStamp,
  CountResponse,
  Init,
  QueueTarget,
  ReplayGroupRequest,
  ReplayPlan,
} from '../../../../protocol/messages.js';
import { checkArgument, checkInteger } from '../../../../protocol/queues/errors.js';
import { hashOf } from '../../../delivery/names.js';
import { admitForGroup, hasRecordForGroup, storedRecord } from '../../../host/changes/change_admission.js';
import { countOf } from '../../../host/changes/records.js';
import type { QueueContext } from '../../../host/context.js';
import { PositionSet } from '../../../queue/collections/position_set.js';
import type { LaneGroup } from '../../../queue/lanes/lane_group.js';
import { END_PRECISION_MS } from '../../../queue/limits.js';
import type { Partition } from '../../../queue/partition.js';
import type { MessageRef } from '../../../queue/tables/message_ref.js';
import { currentCut } from '../../history/state/history.js';
import { ownRenewalFor } from '../../identities/master/new_keys.js';

/** The number of messages that an estimate reads between two looks at its time budget. */
const READS_PER_CHECK = 10_000;

/** Handles a ReplayGroup request. */
export async function replayGroup(
  context: QueueContext,
  target: QueueTarget,
  request: ReplayGroupRequest,
): Promise<Init<CountResponse>> {
  const { since_ms, only_skipped, only_purged, purge_id, new_keys, change } = request;
  checkRequest(request);
  const { earlier, record } = admitForGroup(context, target, change, 'replay');
  if (earlier !== undefined) return { count: countOf(earlier), left_out: earlier.left_out };
  const partition = context.partition(target);
  const group = partition.laneGroup(target.group_id);
  const renewal = ownRenewalFor(context, target, { new_keys, change });
  const needs_estimate = only_purged || only_skipped || group.filter !== null;
  const estimated_count = needs_estimate ? (await countReplayed(partition, group, request)).count : 0;
  const command = { since_ms, only_skipped, only_purged, purge_id, estimated_count, renewal, change: record };
  const count = await context.apply(target, 'replay', command);
  return { count, left_out: storedRecord(context, target, record)?.left_out };
}

/** Handles a PlanReplay request. */
export async function planReplay(
  context: QueueContext,
  target: QueueTarget,
  request: ReplayGroupRequest,
): Promise<Init<ReplayPlan>> {
  const { only_purged, counts, change } = request;
  checkRequest(request);
  const partition = context.partition(target);
  const group = partition.laneGroup(target.group_id);
  const { replay, last_purge } = group;
  const cut = currentCut(partition, context.now(context.paxosGroupOf(target)).wall_ms);
  const oldest_purged = only_purged ? partition.messages.get(replay.purgedFrom(0).first) : undefined;
  return {
    is_started: hasRecordForGroup(context, target, change, 'replay'),
    history_cut_by: cut?.limit,
    history_cut_at_ms: cut?.ended_ms,
    cut_ready_ms: cut?.ready_ms,
    oldest_purged_ms: oldest_purged?.time_ms,
    last_purge_id: last_purge?.id,
    last_purge_ms: last_purge?.began_ms,
    // A message that ends right after it became ready counts from that earlier time.
    is_last_purge_cut: cut !== null && last_purge !== null && cut.ended_ms >= last_purge.began_ms - END_PRECISION_MS,
    ...(counts ? await countReplayed(partition, group, request) : { count: 0, left_out: 0 }),
  };
}

/** The `purge_id` for the commands of a purge, or 0 before the feature level has it. */
export function purgeIdOf(context: QueueContext, target: QueueTarget, stamp: ChangeStamp | undefined): number {
  return context.hasFeature(context.paxosGroupOf(target), 'replay_plans') ? hashOf(stamp?.id ?? '') : 0;
}

function checkRequest({ since_ms, only_skipped, only_purged, purge_id, new_keys }: ReplayGroupRequest): void {
  checkInteger('since_ms', since_ms, 0);
  checkInteger('purge_id', purge_id, 0);
  checkArgument(
    !only_purged || !(only_skipped || new_keys),
    'only_purged cannot be combined with only_skipped or new_keys',
    'only_purged',
  );
}

/** Counts the messages that a replay brings back, to the backlog or to their delays, and the workflows that it leaves out. */
async function countReplayed(
  partition: Partition,
  group: LaneGroup,
  request: ReplayGroupRequest,
): Promise<{ count: number; left_out: number }> {
  const { since_ms, only_skipped, only_purged, purge_id, new_keys } = request;
  const { replay, entry, filter, last_purge } = group;
  const from = partition.positionSince(since_ms);
  if (!only_purged) {
    const { replayed, left_out } = replay.select(from, only_skipped, new_keys);
    const is_exact = filter === null && !only_skipped;
    const count = is_exact ? replayed.count : await estimate(partition, replayed, (ref) => group.accepts(ref));
    return { count, left_out: left_out.count };
  }
  if (purge_id !== 0 && purge_id !== last_purge?.id) return { count: 0, left_out: 0 };
  const staying = (purge_id !== 0 && last_purge?.earlier) || new PositionSet();
  const delayed_count = partition.sparse?.purged_delays.of(entry.group_id)?.without(staying).count ?? 0;
  const isRestored = ({ position }: MessageRef): boolean => replay.wouldRestore(position);
  const restored_count = await estimate(partition, replay.purgedFrom(from).deleteAll(staying), isRestored);
  return { count: delayed_count + restored_count, left_out: 0 };
}

/** A long replay with a filter takes many commands, but its first one must record the count for a repeated request. */
async function estimate(
  partition: Partition,
  replayed: PositionSet,
  passes: (ref: MessageRef) => boolean,
): Promise<number> {
  let count = 0;
  let reads = 0;
  for (const position of replayed.from(0)) {
    reads += 1;
    if (reads % READS_PER_CHECK === 0 && !LONG_TASKS.hasTimeLeft()) await LONG_TASKS.pause();
    const ref = partition.messages.get(position);
    if (ref !== undefined && passes(ref)) count += 1;
  }
  return count;
}

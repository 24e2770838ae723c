/** The ReplayGroup method, which delivers the messages of the history again. */

import { LONG_TASKS } from '../../../../common/throttling/turn_budget.js';
import type { CountResponse, Init, QueueTarget, ReplayGroupRequest } from '../../../../protocol/messages.js';
import { checkInteger } from '../../../../protocol/queues/errors.js';
import type { QueueContext } from '../../context.js';
import { countOf } from '../../replicated/changes/records.js';
import type { PositionSet } from '../../replicated/leases/collections/position_set.js';
import { LaneGroup } from '../../replicated/leases/lanes/lane_group.js';
import type { Partition } from '../../replicated/leases/partition.js';
import { admitForGroup, storedRecord } from '../change_admission.js';
import { ownRenewalFor } from './new_keys.js';

/** The number of messages that an estimate reads between two looks at its time budget. */
const READS_PER_CHECK = 10_000;

/** Handles a ReplayGroup request. */
export async function replayGroup(
  context: QueueContext,
  target: QueueTarget,
  { since_ms, only_skipped, new_keys, change }: ReplayGroupRequest,
): Promise<Init<CountResponse>> {
  checkInteger('since_ms', since_ms, 0);
  const { earlier, record } = admitForGroup(context, target, change, 'replay');
  if (earlier !== undefined) return { count: countOf(earlier), left_out: earlier.left_out };
  const partition = context.partition(target);
  const group = partition.groups.get(target.group_id);
  const renewal = ownRenewalFor(context, target, { new_keys, change });
  let estimated_count = 0;
  if (group instanceof LaneGroup && (group.filter !== null || only_skipped))
    estimated_count = await estimate(
      partition,
      group,
      group.replay.positionsFrom(partition.positionSince(since_ms), only_skipped, renewal),
    );
  const command = { since_ms, only_skipped, estimated_count, renewal, change: record };
  const count = await context.apply(target, 'replay', command);
  return { count, left_out: storedRecord(context, target, record)?.left_out };
}

/** A long replay with a filter takes many commands, but its first one must record the count for a repeated request. */
async function estimate(partition: Partition, group: LaneGroup, replayed: PositionSet): Promise<number> {
  let count = 0;
  let reads = 0;
  for (const position of replayed.from(0)) {
    reads += 1;
    if (reads % READS_PER_CHECK === 0 && !LONG_TASKS.hasTimeLeft()) await LONG_TASKS.pause();
    const ref = partition.messages.get(position);
    if (ref !== undefined && group.accepts(ref)) count += 1;
  }
  return count;
}

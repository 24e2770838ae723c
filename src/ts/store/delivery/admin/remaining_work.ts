/** The CountWork method, by which the catalog learns what a deletion would destroy. */
import type { RemainingWork } from '../../../protocol/messages.js';
import { QueueError } from '../../../protocol/queues/errors.js';
import { waitingSendsOf } from '../../features/forwarding/state/waiting_sends.js';
import { returningOf } from '../../features/returns/state/returning.js';
import { schedulesOf } from '../../features/schedules/state/state.js';
import { workflowsOf } from '../../features/workflows/state/slot.js';
import type { Partition } from '../../queue/partition.js';
import { groupStats } from './stats.js';

/** Counts the work of one group, or with the id 0 that of the whole partition. Throws QueueError. */
export function remainingWork(partition: Partition, group_id: number, wall_ms: number): RemainingWork {
  const groups = group_id === 0 ? partition.lane_groups : [partition.laneGroup(group_id)];
  // The counts lack the replayed messages that the group has yet to examine.
  if (groups.some(({ filter }) => filter?.unexamined.count))
    throw new QueueError('unavailable', 'a replay of the group is starting');
  const work = { unfinished: 0, dead: 0, waiting_sends: 0, schedules: 0 };
  if (group_id === 0) {
    work.waiting_sends = outgoingCount(partition);
    work.schedules = schedulesOf(partition)?.count ?? 0;
  }
  for (const group of groups) {
    const { ready, in_flight, delayed, dead } = groupStats(partition, group, wall_ms);
    work.unfinished += ready + in_flight + delayed;
    work.dead += dead;
  }
  const { messages, delayed, history_end } = partition;
  if (groups.length === 0) work.unfinished = messages.sumFrom(history_end).count + delayed.table.count;
  return work;
}

/** What a partition holds for other partitions. It outlasts the deletion of a group. */
function outgoingCount(partition: Partition): number {
  const waiting_sends = waitingSendsOf(partition);
  const returning = returningOf(partition).refs;
  let count = waiting_sends.count + returning.count;
  for (const { notices } of workflowsOf(partition)?.children.senders.values() ?? []) count += notices.count;
  return count;
}

/**
 * This folder serves `untilIdle` and `skipWaits` of phxqueue/testing (docs/internals/workflows.md). This file tells
 * whether a partition has work.
 */

import type { Activity } from '../../../../protocol/messages.js';
import { timeToNextTimer } from '../../../host/partitions/tick.js';
import type { Times } from '../../../queue/command.js';
import type { LaneGroup } from '../../../queue/lanes/lane_group.js';
import type { Partition } from '../../../queue/partition.js';
import { hasLettersToMove } from '../../../queue/tables/staying_letters.js';
import { waitingSendsOf } from '../../forwarding/state/waiting_sends.js';
import { returningOf } from '../../returns/state/returning.js';
import { workflowsOf } from '../../workflows/state/slot.js';

/** `has_aborts` is set while the partition has yet to pass the abort of a parent on to its children. */
export function activityOf(partition: Partition, now: Times, has_aborts: boolean): Activity {
  const { groups, end_position } = partition;
  const waiting_sends = waitingSendsOf(partition);
  const workflows = workflowsOf(partition);
  // Each dead letter and each returning message takes a position, and a handler that sends something holds a lease.
  let events = end_position + waiting_sends.added.count;
  for (const { leases } of groups.values()) events += leases.issued;
  if (workflows) events += workflows.children.ended_count + workflows.spawned.abort_count;
  const work =
    partition.lane_groups.map(workOfGroup).find((each) => each !== undefined) ??
    messagesInTransit(partition) ??
    (has_aborts ? 'an abort has yet to reach the children of a workflow' : undefined) ??
    (timeToNextTimer(partition, now) <= 0 ? 'a timer is due' : '');
  return { work, events };
}

function workOfGroup(group: LaneGroup): string | undefined {
  const { entry, unsettled, backlog_count } = group;
  if (unsettled.in_flight.size > 0) return `group "${entry.name}" has ${messages(unsettled.in_flight.size)} in flight`;
  const ready = backlog_count + unsettled.ready.size + unsettled.blocked.size;
  if (ready === 0 || isBlocked(group)) return undefined;
  return `group "${entry.name}" has ${messages(ready)} ready${entry.paused ? ', and is paused' : ''}`;
}

/** Whether every ready message waits for its key or for a hold. Requires that no message is in flight. */
function isBlocked(group: LaneGroup): boolean {
  if (group.is_behind) return false;
  const { available, next_paced_ms } = group.scheduler;
  return available === 0 && !Number.isFinite(next_paced_ms);
}

function messagesInTransit(partition: Partition): string | undefined {
  const { settings, groups } = partition;
  const waiting_sends = waitingSendsOf(partition);
  const returning = returningOf(partition).refs;
  const [target] = waiting_sends.targets();
  if (target !== undefined) return `a message has yet to reach queue "${target.queue}"`;
  for (const { queue, notices } of workflowsOf(partition)?.children.senders.values() ?? [])
    if (notices.count > 0) return `the outcome of a child has yet to reach queue "${queue}"`;
  if (settings.dead_letter_queue !== '' && [...groups.values()].some(hasLettersToMove))
    return `a dead letter has yet to reach queue "${settings.dead_letter_queue}"`;
  return returning.count > 0 ? 'a redriven message has yet to reach its queue' : undefined;
}

function messages(count: number): string {
  return count === 1 ? '1 message' : `${count} messages`;
}

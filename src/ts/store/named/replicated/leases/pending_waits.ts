/** Finds and ends the waits that only time would end: delays, backoffs, sleeps and timeouts. */
import type { PendingWait } from '../../../../protocol/messages.js';
import type { CommandContext } from './command.js';
import { type Delivery, DeliveryState } from './delivery.js';
import type { LeaseGroup } from './lease_group.js';
import type { Partition } from './partition.js';

/** The `due_ms` of each pending wait of an unsettled message. */
export function deadlinesOf(group: LeaseGroup, delivery: Delivery): number[] {
  if (delivery.state !== DeliveryState.BACKOFF) return [];
  const wait = group.workflows?.journals.waitOf(group, delivery.id);
  return [wait?.time_ms ?? delivery.due_ms].filter(Number.isFinite);
}

/** Ends those of some waits that are still pending, and returns their number. */
export function endWaits(partition: Partition, waits: readonly PendingWait[], now: CommandContext): number {
  let count = 0;
  for (const { group_id, id, due_ms } of waits) {
    const group = partition.groups.get(group_id);
    const delivery = group?.unsettled.get(id);
    if (group_id === 0 && partition.delayed.table.firstWithId(id)?.time_ms === due_ms)
      count += partition.reschedule(id, now.wall_ms, [], now);
    else if (group && delivery && deadlinesOf(group, delivery).includes(due_ms))
      count += partition.reschedule(id, now.wall_ms, [group], now);
  }
  return count;
}

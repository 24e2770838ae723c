/** Finds and ends the waits that only time would end: delays, backoffs, sleeps and timeouts. */
import type { PendingWait } from '../../../../protocol/messages.js';
import type { Entry } from '../workflows/journal_rows.js';
import type { CommandContext } from './command.js';
import { type Delivery, DeliveryState } from './delivery.js';
import type { LeaseGroup } from './lease_group.js';
import type { Partition } from './partition.js';

/** The `due_ms` of each pending wait of an unsettled message. */
export function deadlinesOf(group: LeaseGroup, delivery: Delivery): number[] {
  if (delivery.state !== DeliveryState.BACKOFF) return [];
  const waits = group.workflows?.journals.waitsOf(group, delivery.id) ?? [];
  return waits.length === 0 ? [delivery.due_ms] : waits.map(({ time_ms }) => time_ms).filter(Number.isFinite);
}

/** Ends those of some waits that are still pending, and returns their number. */
export function endWaits(partition: Partition, waits: readonly PendingWait[], now: CommandContext): number {
  let count = 0;
  /** The entries that each workflow was awaiting before the first of them woke it. */
  const awaited = new Map<string, Entry[]>();
  for (const { group_id, id, due_ms } of waits) {
    const group = partition.groups.get(group_id);
    const delivery = group?.unsettled.get(id);
    const entries = awaited.get(`${group_id} ${id}`) ?? (group?.workflows?.journals.waitsOf(group, id) || []);
    awaited.set(`${group_id} ${id}`, entries);
    const at = entries.findIndex(({ time_ms }) => time_ms === due_ms);
    const [entry] = at < 0 ? [] : entries.splice(at, 1);
    const is_delay = group_id === 0 && partition.delayed.table.firstWithId(id)?.time_ms === due_ms;
    if (group !== undefined && entry !== undefined) {
      group.workflows?.journals.entries.putEntry({ ...entry, time_ms: Math.min(due_ms, now.wall_ms) });
      group.workflows?.wake(group, id);
      count += 1;
    } else if (is_delay || (delivery?.state === DeliveryState.BACKOFF && delivery.due_ms === due_ms))
      count += partition.reschedule({ id, due_ms: now.wall_ms, name_hash: 0 }, group_id, now);
  }
  return count;
}

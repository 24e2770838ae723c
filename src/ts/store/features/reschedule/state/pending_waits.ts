/** Finds and ends the waits that only time would end: delays, backoffs, sleeps and timeouts. */

import type { PendingWait, RescheduleCommand } from '../../../../protocol/messages.js';
import { StepKind } from '../../../../protocol/queues/workflows.js';
import type { CommandTable } from '../../../host/partitions/command_call.js';
import { recorded } from '../../../host/partitions/command_call.js';
import type { CommandContext } from '../../../queue/command.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import { type Delivery, DeliveryState } from '../../../queue/tables/delivery.js';
import type { Entry } from '../../workflows/state/journal_rows.js';
import { workflowsOf } from '../../workflows/state/slot.js';
import { rescheduleMessage } from './reschedule.js';

/** The `due_ms` of each pending wait of an unsettled message. */
export function deadlinesOf(group: LeaseGroup, delivery: Delivery, wall_ms: number): number[] {
  const { id, is_suspended } = delivery;
  // Any signal wakes a workflow, whose sleep is then still pending.
  const entries = is_suspended ? workflowsOf(group)?.journals.waitsOf(group, id) : openEntriesOf(group, id);
  const deadlines = (entries ?? []).map(({ time_ms }) => time_ms).filter((ms) => ms > wall_ms && Number.isFinite(ms));
  return isInBackoff(delivery) ? [delivery.due_ms, ...deadlines] : deadlines;
}

/** Ends those of some waits that are still pending, and returns their number. */
export function endWaits(partition: Partition, waits: readonly PendingWait[], now: CommandContext): number {
  return waits.filter((wait) => endWait(partition, wait, now)).length;
}

function endWait(partition: Partition, { group_id, id, due_ms }: PendingWait, now: CommandContext): boolean {
  const makeReady = (): boolean =>
    rescheduleMessage(partition, { id, due_ms: now.wall_ms, name_hash: 0, generation: -1 }, group_id, now) > 0;
  if (group_id === 0) return partition.delayed.table.firstWithId(id)?.time_ms === due_ms && makeReady();
  const group = partition.groups.get(group_id);
  const delivery = group?.unsettled.get(id);
  if (group === undefined || delivery === undefined) return false;
  if (isInBackoff(delivery) && delivery.due_ms === due_ms) {
    if (!delivery.is_postponed) return makeReady();
    // The time that ends this wait would also have ended these holds.
    partition.laneGroup(group_id).scheduler.endHolds(due_ms);
    if (!hasFeature(now.level, 'yielding')) return makeReady();
    group.endBackoff(delivery);
    return true;
  }
  const entry = openEntriesOf(group, id).find(({ time_ms }) => time_ms === due_ms);
  if (entry === undefined) return false;
  workflowsOf(group)?.journals.entries.putEntry({ ...entry, time_ms: Math.min(due_ms, now.wall_ms) });
  workflowsOf(group)?.wake(group, id);
  return true;
}

/** Whether a message waits for a retry, or is postponed. */
export function isInBackoff({ state, is_suspended }: Delivery): boolean {
  return state === DeliveryState.BACKOFF && !is_suspended;
}

/** The waits, invokes and backoffs of steps that a journal has not finished. */
function openEntriesOf(group: LeaseGroup, id: number): Entry[] {
  const journals = workflowsOf(group)?.journals;
  const journal = journals?.get(group, id);
  if (journals === undefined || journal === undefined || journal.entries === journal.finished) return [];
  // A single open entry is usually the last wait, which needs no search.
  const last = journal.entries - journal.finished === 1 ? journals.entries.entryAt(journal, journal.wait) : undefined;
  const candidates = last?.is_open ? [last] : journals.entries.entriesOf(journal);
  return candidates.filter(({ is_open, kind }) => is_open && kind !== StepKind.spawn);
}

/** The commands of this feature. The id 0 ends many waits, for a test that skips time. */
export const RESCHEDULE_COMMANDS = {
  reschedule: recorded<RescheduleCommand>((command, { partition, group_id, now }) =>
    command.id === 0 ? endWaits(partition, command.waits, now) : rescheduleMessage(partition, command, group_id, now),
  ),
} satisfies CommandTable;

/**
 * Counts how often each message has been redriven in a group of a queue with `stable_keys`. A message that dies again
 * after a redrive gives its dead-letter queue new work, so the count is a part of the identity of that copy.
 */
import type { LeaseGroup, MessageSource } from '../../../queue/lease_group.js';
import { RowTable } from '../../../queue/tables/row_table.js';

/** The key is the message's id. */
const REDRIVES = { count: 'key_hash' } as const;

/** The counts of one group in one partition. */
export type RedriveCounts = RowTable<typeof REDRIVES>;

/** Returns the counts of a group, and creates them if necessary. */
export function useRedriveCounts(group: LeaseGroup): RedriveCounts {
  group.redrive_counts ??= new RowTable(REDRIVES);
  return group.redrive_counts;
}

/** How often a message has been redriven in a group, since the partition last had nothing of it. */
export function redrivesOf(group: LeaseGroup, id: number): number {
  return group.redrive_counts?.get(id)?.count ?? 0;
}

/** Notes that a message enters a group again. */
export function countRedrive(group: LeaseGroup, id: number): void {
  if (group.settings.stable_keys) useRedriveCounts(group).put({ key: id, count: redrivesOf(group, id) + 1 });
}

/** Forgets the count of a message that is neither in the history nor a dead letter. */
export function freeRedriveCount(source: MessageSource, group: LeaseGroup, id: number): void {
  if (group.redrive_counts?.has(id) && source.copiesOf(id).length === 0 && group.dead.firstWithId(id) === undefined)
    group.redrive_counts.remove(id);
}

/**
 * Selects the messages of a replay with `only_purged`, which reverses purges. Unlike other replays, it clears no journal, so a
 * workflow continues where the purge has stopped it. A message that was not due returns to its delay (../purged_delays.ts).
 */

import { PositionSet } from '../collections/position_set.js';
import type { MessageSource } from '../lease_group.js';
import { hasFeature } from '../stored_levels.js';
import type { MessageRef } from '../tables/message_ref.js';
import type { LaneGroup } from './lane_group.js';
import type { SharedBacklog } from './shared_backlog.js';

/** What the functions for purged copies use of a group. */
type PurgedGroup = Pick<LaneGroup, 'in_backlog' | 'taken' | 'outcomes' | 'isAborted' | 'last_purge'>;

/**
 * The positions from `first` on that the replay examines. A purge marks no redriven copy, so they include all of those
 * that the group does not have at present.
 */
export function purgedCandidates(
  { messages, level }: MessageSource,
  shared: SharedBacklog,
  group: LaneGroup,
  first: number,
): PositionSet {
  const positions = new PositionSet().addAll(group.outcomes.bulk.purged).addAll(shared.duplicates(level));
  positions.deleteAll(group.in_backlog).deleteAll(group.taken);
  return positions.intersection(messages.positionsFrom(first));
}

/** Whether a group has redriven a message as this copy, has then purged it, and has not got it again since. */
export function isPurgedCopy(source: MessageSource, group: PurgedGroup, { id, position }: MessageRef): boolean {
  const summary = group.outcomes.summary(id);
  if (summary?.ending !== 'open' || summary.position !== position) return false;
  const copies = source.copiesOf(id);
  // A replay has delivered the original instead, and its expiry has left the summary as it was.
  const has_expired = copies.some((copy) => group.outcomes.bulk.expired.has(copy.position));
  if (has_expired && hasFeature(source.level, 'exact_replays_of_copies')) return false;
  return !copies.some((copy) => group.in_backlog.has(copy.position) || group.taken.has(copy.position));
}

/** Lets the original stand for a purged copy that has left the table first, because another group has kept the original. */
export function passPurgeToOriginal(source: MessageSource, group: PurgedGroup, copy: MessageRef): void {
  if (!hasFeature(source.level, 'exact_replays_of_copies') || !isPurgedCopy(source, group, copy)) return;
  const original = source.messages.firstWithId(copy.id, copy.position);
  if (original === undefined || group.isAborted(copy.id)) return;
  group.outcomes.bulk.purged.add(original.position);
  if (group.last_purge?.earlier.delete(copy.position)) group.last_purge.earlier.add(original.position);
}

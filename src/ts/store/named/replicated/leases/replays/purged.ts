/**
 * Selects the messages of a replay with `only_purged`, which reverses purges. Unlike other replays, it clears no journal, so a
 * workflow continues where the purge has stopped it. A message that was not due returns to its delay (../control/purged_delays.ts).
 */
import { PositionSet } from '../collections/position_set.js';
import type { LaneGroup } from '../lanes/lane_group.js';
import type { SharedBacklog } from '../lanes/shared_backlog.js';
import type { MessageSource } from '../lease_group.js';
import type { MessageRef } from '../message_ref.js';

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
  positions.deleteAll(group.waiting).deleteAll(group.taken);
  return positions.intersection(messages.positionsFrom(first));
}

/** Whether a group has redriven a message as this copy, has then purged it, and has not got it again since. */
export function isPurgedCopy(source: MessageSource, group: LaneGroup, { id, position }: MessageRef): boolean {
  const summary = group.outcomes.summary(id);
  if (summary?.ending !== 'open' || summary.position !== position) return false;
  return !source.copiesOf(id).some((copy) => group.waiting.has(copy.position) || group.taken.has(copy.position));
}

/**
 * A restore forgets what the lost cluster did after the backup. If a message that may have run in that time is aborted,
 * no journal says what is left to undo. It therefore ends as the dead letter `history_lost` instead of as aborted.
 */
import type { GroupWithOutcomes, LeaseGroup, MessageSource } from './lease_group.js';
import { type MessageRef, movedRef, withKind } from './tables/message_ref.js';
import { NO_DETAILS } from './tables/outcomes.js';
import { useStayingLetters } from './tables/staying_letters.js';

/** Whether an abort ends a message as `history_lost`. Without `stable_keys`, a mark serves only the deduplication. */
export function hasLostHistory({ settings, sparse }: MessageSource, id: number): boolean {
  return settings.stable_keys && sparse?.may_have_run.has(id) === true;
}

/** Whether a group's dead letter of a message is one with `history_lost`. */
export function isLostLetter(group: LeaseGroup | undefined, id: number): boolean {
  return group?.staying_letters?.lost_ids.has(id) === true;
}

/** Turns a message that an abort has just discarded into the dead letter `history_lost`. */
export function addLostLetter(
  partition: MessageSource,
  group: GroupWithOutcomes,
  ref: MessageRef,
  attempts: number,
): void {
  const { wall_ms } = partition;
  for (const earlier of group.dead.withId(ref.id)) group.removeDeadLetter(earlier, false, wall_ms);
  group.dead.append(withKind(movedRef(ref, partition.newPosition(), wall_ms, attempts), ref.kind_hash));
  const staying = useStayingLetters(group);
  staying.positions.add(group.dead.last_position);
  staying.lost_ids.add(ref.id);
  group.ledger.outcomes.discarded -= 1;
  group.ledger.outcomes.dead_lettered += 1;
  group.outcomes.summarize({ ...ref, attempts }, 'dead_lettered', NO_DETAILS);
}

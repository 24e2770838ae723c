/** Derives how a group has finished with a message. Normally nothing is stored for it, which means an ack. */

import type { MessageOutcome } from '../../protocol/queues/methods.js';
import { ResultNote } from '../../protocol/queues/methods.js';
import { LaneGroup } from './lanes/lane_group.js';
import type { LeaseGroup } from './lease_group.js';
import { hasLostHistory } from './lost_history.js';
import type { Partition } from './partition.js';
import type { MessageRef } from './tables/message_ref.js';
import { BULK_OUTCOMES } from './tables/outcomes.js';

/** The references that a partition has for one message id. */
export interface MessageCopies {
  readonly delayed: MessageRef | undefined;
  /** In the order of their positions. All but the first come from redrives. */
  readonly shared: readonly MessageRef[];
}

/** The end of a message in one group. */
export interface Settled {
  readonly state: 'settled';
  /** Has the location of the message's record, and its number of attempts. */
  readonly ref: MessageRef;
  readonly outcome: MessageOutcome;
  /** A `ResultNote`, for an ack whose result was not kept. */
  readonly note?: number;
}

/** The outcome of a message that a group has finished. Undefined if the partition's tables do not have it. */
export function lastOutcomeOf(partition: Partition, group: LeaseGroup, id: number): MessageOutcome | undefined {
  const copies = { delayed: partition.delayed.table.firstWithId(id), shared: partition.copiesOf(id) };
  return (endedStatus(partition, group, id, copies) ?? settledStatus(group, id, copies.shared))?.outcome;
}

/** Whether a group that has finished a message has purged it or let it expire. */
export function isPurgedOrExpired(partition: Partition, group: LeaseGroup, id: number): boolean {
  const outcome = lastOutcomeOf(partition, group, id);
  return outcome === 'purged' || outcome === 'expired';
}

/** The status of a message that an abort or a later send has ended, or a purge before it was due. */
export function endedStatus(
  partition: Partition,
  group: LeaseGroup | undefined,
  id: number,
  { delayed, shared }: MessageCopies,
): Settled | undefined {
  const { sparse } = partition;
  const ref = delayed ?? shared[0];
  if (sparse === null || ref === undefined || group?.unsettled.get(id) !== undefined) return undefined;
  const abort = group?.aborts?.rows.get(id);
  // Such a message becomes the dead letter `history_lost` when it is due.
  if (abort !== undefined && delayed !== undefined && hasLostHistory(partition, id)) return undefined;
  if (abort?.awaits_redrive === 0 || (group === undefined && sparse.aborted.has(ref.position))) {
    return { state: 'settled', ref: { ...ref, attempts: abort?.attempts ?? 0 }, outcome: 'aborted' };
  }
  if (delayed && group?.hasPurgedDelayed(delayed.position)) return { state: 'settled', ref, outcome: 'purged' };
  return sparse.replaced.has(ref.position) ? { state: 'settled', ref, outcome: 'replaced' } : undefined;
}

/** The status of any other message that a group has finished. `shared` has its references in `messages`. */
export function settledStatus(
  group: LeaseGroup | undefined,
  id: number,
  shared: readonly MessageRef[],
): Settled | undefined {
  const [first] = shared;
  if (first === undefined) return undefined;
  const settled = (outcome: MessageOutcome, attempts: number): Settled => ({
    state: 'settled',
    ref: { ...first, attempts },
    outcome,
  });
  if (!(group instanceof LaneGroup)) return settled('unknown', 0);
  const { outcomes } = group;
  const summary = outcomes.summary(id);
  // An open summary has the attempts of a message that was in flight when it was purged or expired.
  const failed = (summary?.ending === 'open' && summary.attempts) || (outcomes.failures(id).at(-1)?.attempt ?? 0);
  const bulk = BULK_OUTCOMES.find((outcome) => outcomes.bulk[outcome].has(first.position));
  if (bulk !== undefined) return settled(bulk, failed);
  // A redriven message keeps its open summary if it is purged.
  if (summary?.ending === 'open') return settled('purged', failed);
  if (summary !== undefined) return settled(summary.ending, summary.attempts);
  // Only another group's redrive is left of the message, so this group's outcome has left the history.
  if (group.isRedriven(first.position)) return settled('unknown', 0);
  return { ...settled('acknowledged', 1), ...(outcomes.not_kept.has(first.position) && { note: ResultNote.NOT_KEPT }) };
}

/**
 * Lets go of index entries that nobody will ask for again. An item stays until every consumer group that is configured for its
 * queue acknowledged it in the log; after that it is history, for replays, and stays as long as it is within all three
 * limits: of instances, age and bytes. What the index no longer holds, the log may lose behind the next checkpoint.
 *
 * Only replicated acknowledgements count, so a replica that becomes master still has everything that it may have to hand out again.
 */
import { CURSOR_NONE } from '../queue/cursors.js';
import type { QueueState, StoreStateMachine } from '../state/state_machine.js';
import type { StrandedItems } from './stranded_items.js';

/** How much history is kept. */
export interface RetentionLimits {
  /** Newest instances of a Paxos group. */
  readonly hold_instances: number;
  /** Age in seconds; 0: any. */
  readonly hold_s: number;
  /** Bytes of the newest items of a Paxos group. */
  readonly hold_bytes: number;
  /** A consumer group that has never polled this store holds items up to this age, in seconds; 0: any. */
  readonly unconsumed_hold_s: number;
}

/** What everybody acknowledged goes at once. */
export const NO_HISTORY: RetentionLimits = { hold_instances: 0, hold_s: 0, hold_bytes: 0, unconsumed_hold_s: 0 };

/** What a run found. */
export interface RetentionResult {
  readonly trimmed_items: number;
  /** Queues that keep everything because no consumer group is configured for them. */
  readonly unclaimed_queues: readonly number[];
  /** Queues with items, and consumer groups that never acknowledged anything there. */
  readonly never_consumed: readonly { readonly queue_id: number; readonly consumer_group: number }[];
  /** Trimmed items that had expired for an absent consumer group. */
  readonly dropped_items: number;
}

export interface RetentionParts {
  readonly machine: StoreStateMachine;
  /** Consumer groups configured for a queue. */
  readonly groupsOf: (queue_id: number) => readonly number[];
  /** Protects the items of groups that are no longer configured. Without it, only queues with no group at all keep them. */
  readonly stranded?: Pick<StrandedItems, 'trimLimit' | 'count'>;
  readonly limits: RetentionLimits;
  /** Highest applied instance of a Paxos group. */
  readonly appliedThrough: (group: number) => number;
  /** Wall clock. */
  readonly now_ms: number;
  /** The disk has no room: no history is kept. */
  readonly low_on_space: boolean;
}

/** Trims all queues. */
export function retain(parts: RetentionParts): RetentionResult {
  const result = { trimmed_items: 0, dropped_items: 0 };
  const unclaimed_queues: number[] = [];
  const never_consumed: { queue_id: number; consumer_group: number }[] = [];
  for (const queue of parts.machine.queues()) {
    if (queue.index.items === 0) continue;
    const groups = parts.groupsOf(queue.queue_id);
    if (groups.length === 0 && parts.stranded?.count(queue) !== 0) {
      unclaimed_queues.push(queue.queue_id);
      continue;
    }
    const never = groups.filter((group) => isUnconsumed(queue, group, parts.machine));
    for (const consumer_group of never) never_consumed.push({ queue_id: queue.queue_id, consumer_group });
    const through = trimThrough(queue, groups, parts);
    const replays = parts.machine.features(queue.group).replays;
    const expired_through = Math.max(0, ...groups.map((group) => replays.expiredThrough(queue.queue_id, group)));
    const dropped = queue.index.trim(Math.min(through, expired_through), 0);
    result.dropped_items += dropped;
    result.trimmed_items += dropped + queue.index.trim(through, 0);
  }
  for (const group of new Set([...parts.machine.queues()].map((queue) => queue.group))) {
    parts.machine.group(group).timeline.forgetBefore(parts.machine.firstNeeded(group));
  }
  return { unclaimed_queues, never_consumed, ...result };
}

/** Items of a group's instances before this one are no history. */
export function historyFrom(group: number, parts: RetentionParts): number {
  const { machine, limits, now_ms, low_on_space, appliedThrough } = parts;
  if (low_on_space) return Number.POSITIVE_INFINITY;
  const timeline = machine.group(group).timeline;
  const by_count = appliedThrough(group) + 1 - limits.hold_instances;
  const by_age = limits.hold_s === 0 ? 0 : timeline.firstAfter(now_ms - limits.hold_s * 1_000);
  return Math.max(by_count, by_age, timeline.firstOfNewest(limits.hold_bytes));
}

/** The cursor up to which a queue's items are older than `unconsumed_hold_s` and are kept for the `absent` groups alone. */
export function expirableThrough(queue: QueueState, absent: readonly number[], parts: RetentionParts): number {
  const { machine, limits, now_ms, groupsOf } = parts;
  const others = groupsOf(queue.queue_id).filter((group) => !absent.includes(group));
  const too_old_before = machine.group(queue.group).timeline.firstAfter(now_ms - limits.unconsumed_hold_s * 1_000);
  return Math.min(trimThrough(queue, others, parts), queue.index.lastCursorBefore(too_old_before));
}

/** Whether a consumer group never acknowledged anything in a queue. A replay counts as an acknowledgement, an expiry does not. */
export function isUnconsumed(
  { queue_id, group, cursors }: QueueState,
  consumer_group: number,
  machine: StoreStateMachine,
): boolean {
  const replays = machine.features(group).replays;
  const { replicated_prev } = cursors.of(consumer_group);
  if (replicated_prev === CURSOR_NONE) return !replays.has(queue_id, consumer_group);
  return replicated_prev === replays.expiredThrough(queue_id, consumer_group);
}

/** The cursor up to which a queue's items are needed neither by `groups`, nor as history, nor as stranded items. */
function trimThrough(queue: QueueState, groups: readonly number[], parts: RetentionParts): number {
  return Math.min(
    ...groups.map((group) => queue.cursors.of(group).replicated_prev),
    parts.stranded?.trimLimit(queue) ?? Number.POSITIVE_INFINITY,
    queue.index.lastCursorBefore(historyFrom(queue.group, parts)),
  );
}

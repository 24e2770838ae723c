/**
 * Retention decides which items a store may delete. An item stays until every consumer group of its queue has a
 * replicated acknowledgement for it. It then becomes history, which replays can deliver again, and stays while it is
 * within all three limits: instances, age and bytes. Retention trims only the queue indexes; the log frees the space
 * after the next checkpoint.
 *
 * Only replicated acknowledgements count, so a new master still has every item that it may have to redeliver.
 */

import type { StoreStateMachine } from '../../host/state/state_machine.js';
import { CURSOR_NONE } from '../../shared/cursor.js';
import type { QueueState } from '../queue/queue_state.js';
import type { StrandedItems } from './stranded_items.js';

/** How much history is kept. */
export interface RetentionLimits {
  /** Number of most recent instances of a Paxos group to keep. */
  readonly retention_instances: number;
  /** Maximum age in seconds. 0 means no limit. */
  readonly retention_s: number;
  /** Maximum total size of the items, per Paxos group. */
  readonly retention_bytes: number;
  /** Maximum age, in seconds, of items kept for a consumer group that has never polled. 0 means no limit. */
  readonly unconsumed_retention_s: number;
}

/** Limits that delete an item as soon as all consumer groups have acknowledged it. */
export const NO_HISTORY: RetentionLimits = {
  retention_instances: 0,
  retention_s: 0,
  retention_bytes: 0,
  unconsumed_retention_s: 0,
};

/** The result of one retention run. */
export interface RetentionResult {
  /** All items that the run removed from the queue indexes, including the `dropped_items`. */
  readonly trimmed_items: number;
  /** Queues that keep everything because no consumer group is configured for them. */
  readonly queues_without_group: readonly number[];
  /** The consumer groups that have never acknowledged an item of a non-empty queue. */
  readonly never_consumed: readonly { readonly queue_id: number; readonly consumer_group: number }[];
  /**
   * The trimmed items that a consumer group never received: they had expired for an absent consumer group, which is one
   * that has never polled.
   */
  readonly dropped_items: number;
}

/** The inputs of one retention run. */
export interface RetentionContext {
  readonly machine: StoreStateMachine;
  /** Consumer groups configured for a queue. */
  readonly groupsOf: (queue_id: number) => readonly number[];
  /**
   * Protects the unacknowledged items of consumer groups that were removed from a queue. If it is omitted, those items
   * are kept only in queues that have no consumer group left.
   */
  readonly stranded?: Pick<StrandedItems, 'trimLimit' | 'count'>;
  /** Queues from which nothing may be deleted for now. */
  readonly retained_queues?: ReadonlySet<number>;
  readonly limits: RetentionLimits;
  /** Highest applied instance of a Paxos group. */
  readonly appliedThrough: (group: number) => number;
  /** Wall clock. */
  readonly now_ms: number;
  /** Whether the disk is full, in which case no history is kept. */
  readonly low_on_space: boolean;
}

/** Trims the indexes of all queues. */
export function retain(context: RetentionContext): RetentionResult {
  const result = { trimmed_items: 0, dropped_items: 0 };
  const queues_without_group: number[] = [];
  const never_consumed: { queue_id: number; consumer_group: number }[] = [];
  for (const queue of context.machine.queues()) {
    if (queue.index.items === 0) continue;
    const groups = context.groupsOf(queue.queue_id);
    if (groups.length === 0 && context.stranded?.count(queue) !== 0) {
      queues_without_group.push(queue.queue_id);
      continue;
    }
    const never = groups.filter((group) => isUnconsumed(queue, group, context.machine));
    for (const consumer_group of never) never_consumed.push({ queue_id: queue.queue_id, consumer_group });
    const through = trimThrough(queue, groups, context);
    const replays = context.machine.features(queue.group).replays;
    const expired_through = Math.max(0, ...groups.map((group) => replays.expiredThrough(queue.queue_id, group)));
    const dropped = queue.index.trim(Math.min(through, expired_through), 0);
    result.dropped_items += dropped;
    result.trimmed_items += dropped + queue.index.trim(through, 0);
  }
  for (const group of new Set([...context.machine.queues()].map((queue) => queue.group))) {
    // A group's timeline samples when its instances were appended, and how many item bytes they hold.
    context.machine.group(group).timeline.forgetBefore(context.machine.firstNeeded(group));
  }
  return { queues_without_group, never_consumed, ...result };
}

/** The first instance of a Paxos group whose items are still within the history limits. */
function historyFrom(group: number, context: RetentionContext): number {
  const { machine, limits, now_ms, low_on_space, appliedThrough } = context;
  if (low_on_space) return Number.POSITIVE_INFINITY;
  const timeline = machine.group(group).timeline;
  const by_count = appliedThrough(group) + 1 - limits.retention_instances;
  const by_age = limits.retention_s === 0 ? 0 : timeline.firstAfter(now_ms - limits.retention_s * 1_000);
  // The instance at which the newest `retention_bytes` bytes of items begin.
  const by_size = timeline.firstOfNewest(limits.retention_bytes);
  return Math.max(by_count, by_age, by_size);
}

/**
 * The cursor up to which a queue's items are older than `unconsumed_retention_s` and are needed only by the `absent`
 * consumer groups.
 */
export function expirableThrough(queue: QueueState, absent: readonly number[], context: RetentionContext): number {
  const { machine, limits, now_ms, groupsOf } = context;
  const others = groupsOf(queue.queue_id).filter((group) => !absent.includes(group));
  const too_old_before = machine.group(queue.group).timeline.firstAfter(now_ms - limits.unconsumed_retention_s * 1_000);
  return Math.min(trimThrough(queue, others, context), queue.index.lastCursorBefore(too_old_before));
}

/**
 * Whether a consumer group has never acknowledged an item of a queue. A replay counts as an acknowledgement; an expiry
 * does not.
 */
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

/** The cursor up to which a queue's items are needed by no cursor group or lease group, and are not history. */
function trimThrough(queue: QueueState, groups: readonly number[], context: RetentionContext): number {
  if (context.retained_queues?.has(queue.queue_id) === true) return CURSOR_NONE;
  return Math.min(
    ...groups.map((group) => queue.cursors.of(group).replicated_prev),
    context.stranded?.trimLimit(queue) ?? Number.POSITIVE_INFINITY,
    context.machine.features(queue.group).partitions.copiedThrough(queue.queue_id),
    queue.index.lastCursorBefore(historyFrom(queue.group, context)),
  );
}

import type { PurgeMatchingCommand } from '../../protocol/messages.js';
import { PositionSet } from './collections/position_set.js';
import { tenantOf } from './lanes/lane.js';
import type { LaneGroup } from './lanes/lane_group.js';
import type { Partition } from './partition.js';
import { purgeOneDelayed, purgesDelayed } from './purge.js';
import { EXAMINE_COST, type StepBudget } from './step_budget.js';
import { hasFeature } from './stored_levels.js';
import { DeliveryState } from './tables/delivery.js';
import type { MessageRef } from './tables/message_ref.js';
import { hasOpenUndos } from './tables/undo_marks.js';

const NONE = Number.POSITIVE_INFINITY;

/** The progress of a purge. */
export interface Purged {
  readonly count: number;
  /** The number of selected messages that stay, because they have open undos. */
  readonly left_out: number;
  /** The position at which the next command continues, or 0 if the purge is complete. */
  readonly next: number;
}

/** Selects the messages of a purge. */
export type PurgeSelection = Omit<PurgeMatchingCommand, 'change' | 'purge_id'>;

/**
 * Discards the selected messages whose positions lie from `from` to below `before`, oldest first, as far as
 * the steps go. Below level 5, delayed messages stay if the queue has another group. A key that a replay has restarted
 * since an earlier step keeps its messages, because a group relies on a key's backlog having no gaps.
 *
 * A workflow with open undos stays unless the purge is forced. It may wait in the backlog, so a group that has such
 * workflows purges every key, and marks the gaps.
 *
 * A delayed message gets a new position when it falls due or is rescheduled. If the purge covers delayed messages, it
 * therefore continues to the end of the partition, and recognises them there by their ids.
 */
export function purgeMatching(
  partition: Partition,
  group: LaneGroup,
  command: PurgeSelection,
  steps: StepBudget,
): Purged {
  const { tenant_hash, key_hash, from, before, all, is_forced } = command;
  const { delayed } = partition;
  group.replay.catchUp(steps);
  if (group.is_behind) return { count: 0, left_out: 0, next: Math.max(from, 1) };
  const open = new PositionSet().addAll(group.in_backlog).addAll(group.taken).addAll(group.unsettled.placeholders);
  // The items of a pub have no delays, and their ids are cursors.
  const covers_delayed = purgesDelayed(partition) && partition.queue.pub_id === 0;
  const nextDelayed = (position: number): MessageRef | undefined =>
    covers_delayed ? delayed.table.firstFrom(position) : undefined;
  const allows_gaps = all || (group.undo_marks?.open.ids.count ?? 0) > 0;
  const isCovered = (ref: MessageRef): boolean =>
    ref.position < before
      ? allows_gaps || !group.isQueuedBehind(ref)
      : ref.id < before && !group.isRedriven(ref.position);
  const ready = group.refsIn(open, from);
  let next_ready: MessageRef | undefined = ready.next().value;
  let next_delayed = nextDelayed(from);
  let left_out = 0;
  for (let count = 0; ; ) {
    const ref = (next_delayed?.position ?? NONE) < (next_ready?.position ?? NONE) ? next_delayed : next_ready;
    if (ref === undefined || (ref.position >= before && !covers_delayed)) return { count, left_out, next: 0 };
    const is_selected = all || (tenantOf(ref.lane) === tenant_hash && (key_hash === 0 || ref.key_hash === key_hash));
    const matches = is_selected && isCovered(ref) && (ref === next_ready || group.getsDelayed(ref));
    if (!steps.take(matches ? 1 : EXAMINE_COST)) return { count, left_out, next: ref.position };
    // A placeholder's message stays as a dead letter.
    const is_unfinished = matches && (ref !== next_ready || group.hasYetToSettle(ref.position));
    const is_spared = is_unfinished && !is_forced && hasOpenUndos(group, ref.id);
    const is_discarded = is_unfinished && !is_spared;
    if (is_spared) left_out += 1;
    if (is_discarded) count += 1;
    if (ref === next_ready) {
      if (is_discarded) discardReady(partition, group, ref);
      if (matches) unblockPurgedKey(group, ref.key_hash, before);
      next_ready = ready.next().value;
    } else {
      if (matches) purgeOneDelayed(partition, group, ref);
      next_delayed = nextDelayed(ref.position + 1);
    }
  }
}

/** Unblocks a key after its last purged message, so that none of them can start between two steps of the purge. */
function unblockPurgedKey(group: LaneGroup, key_hash: number, before: number): void {
  const { unsettled } = group;
  for (let last = unsettled.lastOf(key_hash); last !== null; last = unsettled.lastOf(key_hash)) {
    const has_more = (unsettled.successorOf(key_hash) || before) < before;
    if (last.state !== DeliveryState.PLACEHOLDER || last.position >= before || has_more) return;
    group.redrives.lift(last);
  }
}

/**
 * Discards a message. If an earlier one of its key may still wait, it is marked as a gap, or below level 5 leaves the
 * history if the queue has no other group.
 */
export function discardReady(partition: Partition, group: LaneGroup, ref: MessageRef): void {
  const leaves_gap = group.is_behind || group.isQueuedBehind(ref);
  group.discard(ref, 'discarded');
  if (!leaves_gap) return;
  if (partition.groups.size === 1 && !hasFeature(partition.level, 'purge_of_delayed')) partition.shared?.remove(ref);
  else partition.useSparse().of(group).gaps.add(ref.position);
}

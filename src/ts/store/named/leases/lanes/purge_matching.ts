import type { PurgeMatchingCommand } from '../../../../protocol/messages.js';
import { PositionSet } from '../collections/position_set.js';
import type { MessageRef } from '../message_ref.js';
import type { Partition } from '../partition.js';
import type { Steps } from '../steps.js';
import { tenantOf } from './lane.js';
import type { LaneGroup } from './lane_group.js';

/** The cost in steps of examining a message. */
const EXAMINE_COST = 0.05;

/** The progress of a purge. */
export interface Purged {
  readonly count: number;
  /** The position at which the next command continues, or 0 if the purge is complete. */
  readonly next: number;
}

/**
 * Discards the messages of one tenant or key whose positions lie from `from` to below `before`, oldest first, as far as
 * the steps go. Delayed messages stay if another group needs them. A key that a replay has restarted since an earlier step
 * keeps its messages, because a group relies on a key's backlog having no gaps.
 */
export function purgeMatching(
  partition: Partition,
  group: LaneGroup,
  command: PurgeMatchingCommand,
  steps: Steps,
): Purged {
  const { tenant_hash, key_hash, from, before } = command;
  const { delayed, groups } = partition;
  group.catchUp(steps);
  if (group.is_behind) return { count: 0, next: Math.max(from, 1) };
  const open = new PositionSet().addAll(group.waiting).addAll(group.taken);
  const nextDelayed = (position: number): MessageRef | undefined =>
    groups.size === 1 ? delayed.table.firstFrom(position) : undefined;
  const ready = group.refsIn(open, from);
  let [held, later]: (MessageRef | undefined)[] = [ready.next().value, nextDelayed(from)];
  for (let count = 0; ; ) {
    const ref = later !== undefined && (held === undefined || later.position < held.position) ? later : held;
    if (ref === undefined || ref.position >= before) return { count, next: 0 };
    const is_selected = tenantOf(ref.lane) === tenant_hash && (key_hash === 0 || ref.key_hash === key_hash);
    const matches = is_selected && !group.isQueuedBehind(ref);
    if (!steps.take(matches ? 1 : EXAMINE_COST)) return { count, next: ref.position };
    if (matches) count += 1;
    if (ref === held) {
      if (matches) group.discard(ref, 'discarded');
      held = ready.next().value;
    } else {
      if (matches) partition.discardDelayed(ref);
      later = nextDelayed(ref.position + 1);
    }
  }
}

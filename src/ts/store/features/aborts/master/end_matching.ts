/** Selects the unfinished messages that a purge or an abort by filter ends. */

import { UNFINISHED_STATES } from '../../../../common/queue_api/search_scan.js';
import { cutText } from '../../../../common/text/error_text.js';
import type { EndMatchingRequest, Init, QueueTarget, ScanResponse } from '../../../../protocol/messages.js';
import { checkArgument } from '../../../../protocol/queues/errors.js';
import { REASON_BYTES_MAX } from '../../../../protocol/queues/limits.js';
import type { MessageState } from '../../../../protocol/queues/methods.js';
import { checkMayEndAll } from '../../../../protocol/queues/settings.js';
import { optionalHash } from '../../../delivery/names.js';
import { hasRoomForDetails } from '../../../delivery/settlement.js';
import type { QueueContext } from '../../../host/context.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import type { MessageRef } from '../../../queue/tables/message_ref.js';
import { purgeIdOf } from '../../replays/master/replay.js';
import { statusAt, waitsAt } from '../../results/master/browse.js';
import { checkFilters, findMatches, openLists, type Readers, unsettledRefs } from '../../results/master/matches.js';
import { type Selection, takeStep } from '../../results/master/scan.js';
import { type Effect, effectOn } from '../state/end_messages.js';

/** Finding the state of a message takes as long as this many comparisons of hashes. */
const STATE_COST = 10;

/** Handles one step of an EndMatching request. */
export function endMatching(
  context: QueueContext,
  readers: Readers,
  target: QueueTarget,
  request: EndMatchingRequest,
): Promise<Init<ScanResponse>> {
  const { abort, kind, tenant, key, contains, waiting_step, dry_run, force, progress, change } = request;
  checkFilters(request);
  const state = stateOf(request);
  const wait_hash = optionalHash('waiting_step', waiting_step);
  const { group_id } = target;
  const action = abort ? 'abort' : 'purge';
  const ending = { abort, is_forced: force };
  const only = abort && group_id === 0 ? undefined : context.partition(target).group(group_id);
  const search = async (partition: Partition, from: number, before: number): Promise<Selection> => {
    // A state alone can select the whole backlog, so it does not count.
    if (kind + tenant + key + contains + waiting_step === '') checkMayEndAll(partition.queue, `${action} its messages`);
    const groups = only === undefined ? [...partition.groups.values()] : [only];
    checkArgument(
      state === undefined || groups.length <= 1,
      'group is required with state or waiting_step, because a message has a state in each group of this queue',
      'group',
    );
    const isInState = ({ id, position }: MessageRef): boolean =>
      state === undefined ||
      ((wait_hash === 0 || waitsAt(groups[0], id, wait_hash)) &&
        statusAt(partition, groups[0], position, state, context.now(context.paxosGroupOf(target))) !== undefined);
    const [refs, next] = await findMatches(context, readers, partition, request, {
      lists: listsOf(partition, groups, state, from),
      before: Number.POSITIVE_INFINITY,
      count_max: context.limits.ended_messages_max,
      accepts: (ref) => wasUnfinished(partition, ref, before) && isInState(ref),
      cost: state === undefined ? 1 : STATE_COST,
    });
    // A message may have left the state while its record was read.
    const ids = [...new Set(refs.filter(isInState).map(({ id }) => id))];
    return {
      next: Number.isFinite(next) ? next : 0,
      count() {
        const effects = ids.map((id) => effectOn(partition, group_id, id, ending));
        const countOf = (effect: Effect): number => effects.filter((each) => each === effect).length;
        return { count: countOf('ends'), left_out: countOf('left_out') };
      },
      apply(record) {
        const has_reason = abort && ids.length > 0 && hasRoomForDetails(context, target);
        const reason = has_reason ? Buffer.from(cutText(request.reason, REASON_BYTES_MAX)) : undefined;
        const purge_id = abort ? 0 : purgeIdOf(context, target, change);
        return context.apply(target, 'end_messages', { ids, reason, purge_id, change: record, ...ending });
      },
    };
  };
  const name = `${action} by filter ${only?.entry.name ?? ''}`;
  return takeStep(context, target, { name, progress, change, dry_run, passes_before: true, search });
}

/** The state that a request selects, or undefined for all. Throws QueueError. */
function stateOf({ state: given, waiting_step }: EndMatchingRequest): MessageState | undefined {
  if (given === '') return waiting_step === '' ? undefined : 'delayed';
  const state = UNFINISHED_STATES.find((each) => each === given);
  checkArgument(state !== undefined, `state must be one of ${UNFINISHED_STATES.join(', ')}`, 'state');
  checkArgument(waiting_step === '' || state === 'delayed', 'state must be delayed with waiting_step', 'state');
  return state;
}

/** The lists that may hold the messages of a state, from a position on. */
function listsOf(
  partition: Partition,
  groups: readonly LeaseGroup[],
  state: MessageState | undefined,
  from: number,
): Iterable<MessageRef>[] {
  const has_backlog = state === undefined || state === 'ready';
  const lists = has_backlog
    ? openLists(partition, groups, from)
    : groups.map((group) => unsettledRefs(partition, group, from));
  return state === undefined || state === 'delayed' ? [...lists, partition.delayed.table.from(from)] : lists;
}

/**
 * Whether a message was there when the action began. A delayed one gets a new position when it falls due or is
 * rescheduled, so only its id tells. The items of a pub have no delays, and their ids are cursors.
 */
function wasUnfinished({ queue, shared }: Partition, { id, position }: MessageRef, before: number): boolean {
  return position < before || (queue.pub_id === 0 && id < before && !shared?.redriven.has(position));
}

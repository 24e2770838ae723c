/**
 * Decides what an abort does to a message. Normally the core records it and ends the message (../../../queue/aborts.ts).
 * A workflow may instead catch the abort in order to run its undos, or refuse it because it is past its final step.
 */

import type { CommandContext } from '../../../queue/command.js';
import type { LaneGroup } from '../../../queue/lanes/lane_group.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import type { SparseGroupState } from '../../../queue/sparse_state.js';
import { DeliveryState } from '../../../queue/tables/delivery.js';
import type { RecordLocation } from '../../../queue/tables/message_ref.js';
import { movedRef } from '../../../queue/tables/message_ref.js';
import { locationOf, NO_RECORD } from '../../../queue/tables/row_table.js';
import { hasStayingLetter } from '../../../queue/tables/staying_letters.js';
import { isUnfinished } from '../../../queue/unfinished.js';
import { AbortState } from './aborts.js';
import { finishRestart, restart } from './restarts.js';
import { workflowsOf } from './slot.js';

/** Why and how a message is aborted. No handler can catch or refuse an abort that `is_forced`. */
export interface AbortRequest {
  readonly reason: RecordLocation | null;
  readonly is_forced?: boolean;
}

/** Aborts an unsettled message in one group, or else in all. Returns false if it was aborted there already. */
export function abortUnsettled(
  partition: Partition,
  group: LaneGroup | undefined,
  id: number,
  request: AbortRequest,
): boolean {
  const { delayed, messages, wall_ms, lane_groups } = partition;
  const sparse = partition.useSparse();
  const not_due = delayed.table.firstWithId(id);
  const copies = messages.withId(id);
  const hasOpenCopy = (each: LaneGroup): boolean => copies.some(({ position }) => each.hasYetToSettle(position));
  const isOpen = (each: LaneGroup): boolean => (not_due ? !each.hasPurgedDelayed(not_due.position) : hasOpenCopy(each));
  let is_new = lane_groups.length === 0;
  for (const each of (group ? [group] : lane_groups).filter(isOpen))
    if (abortInGroup(each, sparse.of(each), id, request)) is_new = true;
  if (group !== undefined && !(not_due && lane_groups.every((each) => each.isAborted(id)))) return is_new;
  if (not_due !== undefined) {
    // A delayed message has no status once it is gone, so it joins the history.
    const ref = movedRef(not_due, partition.newPosition(), wall_ms);
    // A replay in a group that has purged it would deliver it before its time.
    for (const each of lane_groups)
      if (each.hasPurgedDelayed(not_due.position)) sparse.of(each).aborted.add(ref.position);
    delayed.remove(not_due.position);
    partition.makeReady(ref, not_due);
  }
  for (const { position } of not_due ? messages.withId(id) : copies) sparse.aborted.add(position);
  return is_new;
}

/** Lets a pending or caught abort end its message. */
export function stopCatching(group: LeaseGroup, id: number): void {
  if (group.sparse !== null && group.caughtAbortOf(id) !== undefined)
    abortInGroup(group, group.sparse, id, { reason: null, is_forced: true });
}

/**
 * Aborts a message that a group has not finished. One that is in flight keeps its lease. Unless the abort is forced, a
 * workflow that catches aborts is only woken. Returns false if the message was aborted already, or if the abort is too late.
 */
function abortInGroup(group: LeaseGroup, sparse: SparseGroupState, id: number, request: AbortRequest): boolean {
  const { reason, is_forced = false } = request;
  const { aborts } = sparse;
  const workflows = workflowsOf(group);
  // A redrive may have yet to take back an earlier abort, and would then take this one with it.
  finishRestart(group, id);
  const delivery = group.unsettled.get(id);
  const earlier = aborts.rows.get(id);
  if (earlier !== undefined) {
    if (is_forced) aborts.rows.put({ ...earlier, is_forced: 1 });
    return false;
  }
  if (!is_forced && workflows?.undos.isTooLate(group, id)) return false;
  const caught = workflows?.aborts.of(group, id);
  const is_first = caught === undefined || caught.state === AbortState.none;
  aborts.total += Number(is_first);
  // A replay that has yet to clear a journal would clear its abort too.
  if (workflows !== null && catchesAbort(group, id) && !is_forced && !sparse.awaitsReplay(id)) {
    if (!is_first) {
      workflows.aborts.repeat(group, id);
      return false;
    }
    workflows.aborts.request(group, id, reason);
    aborts.skipCopies(id);
    if (delivery?.state === DeliveryState.BACKOFF) group.unsettled.wake(delivery, workflows.wall_ms);
    return true;
  }
  workflows?.aborts.forget(group, id);
  const attempts = delivery?.attempts ?? 0;
  aborts.add(id, { attempts, reason: reason ?? locationOf(caught ?? NO_RECORD), is_forced, awaits_redrive: false });
  workflows?.undos.publish(group, id);
  aborts.apply(id, delivery);
  return true;
}

/**
 * Gives a dead letter an abort, and leaves it dead. A redrive then ends it, or delivers it only for its clean-up. The
 * letter may have moved to the dead-letter queue, but must not be unfinished in the group. Returns false if it was
 * aborted already. Needs `lasting_aborts`.
 */
export function abortDead(partition: Partition, group: LaneGroup, id: number, request: AbortRequest): boolean {
  const { reason, is_forced = false } = request;
  const { aborts } = partition.useSparse().of(group);
  const workflows = workflowsOf(group);
  // A forced abort ends a workflow whose undo keeps failing.
  const skips_undos =
    is_forced && workflows?.undos.has(workflows.journals.get(group, id)) && workflows.aborts.forget(group, id);
  if (group.isAbortRequested(id)) return false;
  aborts.total += Number(!skips_undos);
  if (!is_forced && catchesAbort(group, id)) workflows?.aborts.request(group, id, reason, true);
  else {
    const attempts = (group.dead.firstWithId(id) ?? group.outcomes.summary(id))?.attempts ?? 0;
    aborts.add(id, { attempts, reason, is_forced, awaits_redrive: true });
    workflows?.undos.publish(group, id);
  }
  aborts.skipCopies(id);
  // Its dead children may be redriven before it is.
  workflows?.abortChildrenOf(group, id);
  return true;
}

/** Whether the owner of a message's lease must be told of an abort. A later owner finds a caught one in the journal. */
export function isAbortPending(group: LeaseGroup, id: number): boolean {
  if (group.sparse === null) return false;
  if (group.isAborted(id)) return true;
  const abort = workflowsOf(group)?.aborts.of(group, id);
  return abort?.state === AbortState.pending && (group.unsettled.get(id)?.lease ?? 0) <= abort.last_lease;
}

/** Whether a worker has to get the abort of a message. After its last undo, a workflow has nothing left to do. */
function catchesAbort(group: LeaseGroup, id: number): boolean {
  const workflows = workflowsOf(group);
  if (workflows?.aborts.of(group, id) === undefined) return false;
  return workflows.undos.of(workflows.journals.get(group, id))?.is_done !== true;
}

/**
 * Whether an abort may redrive a dead letter at once. A dead-letter queue may have a copy even of a letter that is still
 * here, and only an operator's redrive takes that back.
 */
export function staysInGroup(partition: Partition, group: LaneGroup, id: number): boolean {
  return partition.settings.dead_letter_queue === '' || hasStayingLetter(group, id);
}

/** Answers an abort that is too late. If the message has died in a final step, that step must now succeed or refuse. */
export function redriveForFinalStep(partition: Partition, group: LaneGroup, id: number, now: CommandContext): void {
  const is_dead = group.dead.firstWithId(id) !== undefined && !isUnfinished(partition, group, id);
  if (is_dead && workflowsOf(group)?.undos.awaitsFinalStep(group, id) && staysInGroup(partition, group, id))
    redriveAborted(group, id, now);
}

/** Redrives an aborted message. A failed replay leaves a second dead letter, but the clean-up must run only once. */
export function redriveAborted(group: LaneGroup, id: number, now: CommandContext): void {
  const letters = group.dead.withId(id);
  for (const letter of letters) {
    const is_last = letter === letters.at(-1);
    if (is_last) group.outcomes.restoreError(letter, group.reasons.get(letter.position));
    group.removeDeadLetter(letter, is_last, now.wall_ms);
  }
  if (!group.isAborted(id)) restart(group, id, 0, now);
}

/** A master's checks of the results, errors and progress in a settlement, and its choice of what to replicate. */
import { SMALL_RESULT_BYTES_MAX } from '../../common/queue_api/api_limits.js';
import { cutText, NO_REASON, withoutStack } from '../../common/text/error_text.js';
import type { Init, QueueTarget, Settlement } from '../../protocol/messages.js';
import { checkArgument, checkInteger } from '../../protocol/queues/errors.js';
import {
  checkBatch,
  ERROR_BYTES_MAX,
  PROGRESS_BYTES_MAX,
  REASON_BYTES_MAX,
  RESULT_BYTES_MAX,
} from '../../protocol/queues/limits.js';
import { ResultNote, SettleAction } from '../../protocol/queues/methods.js';
import { workflowsOf } from '../features/workflows/state/slot.js';
import type { QueueContext } from '../host/context.js';
import { LaneGroup } from '../queue/lanes/lane_group.js';
import type { LeaseGroup } from '../queue/lease_group.js';

/** Distinguishes a dead letter that was rejected from one whose last lease expired, which has no stored reason. */
const DEFAULT_REASON = Buffer.from(NO_REASON);
const OMITTED_REASON = Buffer.from('the store had no space for the error');

/**
 * Checks a settlement that is about to be proposed, and returns its fields about errors and results for the command.
 * Throws QueueError.
 */
export function detailsOf(context: QueueContext, target: QueueTarget, settlement: Settlement): Init<Settlement> {
  const { action, ids, notes, results, reason, progress } = settlement;
  checkInteger('the size of the reason', reason.length, 0, ERROR_BYTES_MAX);
  checkInteger('the size of the progress', Buffer.byteLength(progress), 0, PROGRESS_BYTES_MAX);
  if (action === SettleAction.NACK) {
    if (!hasRoomForDetails(context, target, ids))
      return { reason: OMITTED_REASON, notes: ids.map(() => ResultNote.NO_SPACE) };
    return { reason: reason.length === 0 ? DEFAULT_REASON : reason };
  }
  if (action !== SettleAction.ACK) return {};
  const paxos_group = context.paxosGroupOf(target);
  if (notes.length === 0)
    return settlement.not_kept && context.hasFeature(paxos_group, 'unkept_results') ? { not_kept: true } : {};
  checkArgument(notes.length === ids.length && results.length === ids.length, 'each id needs a note and a result');
  for (const note of notes) {
    if (note === ResultNote.NOT_KEPT) context.checkFeature(paxos_group, 'unkept_results');
    else checkInteger('each note', note, ResultNote.NONE, ResultNote.NOT_ENCODABLE);
  }
  for (const { length } of results) {
    checkInteger('the size of a result', length, 0, RESULT_BYTES_MAX);
    if (length > SMALL_RESULT_BYTES_MAX) context.checkFeature(paxos_group, 'large_results');
  }
  checkBatch(
    ids.length,
    results.reduce((sum, { length }) => sum + length, 0),
  );
  if (hasRoomForDetails(context, target, ids)) return { notes, results };
  return { notes: notes.map((note) => (note === ResultNote.STORED ? ResultNote.NO_SPACE : note)) };
}

/** The indexes of the acks of an applied command whose results were left out for lack of space. */
export function withoutSpace(group: LeaseGroup, { ids = [], notes = [] }: Init<Settlement>): number[] {
  // The command may repeat an ack whose result an earlier one has stored.
  const isStored = (id = 0): boolean =>
    group instanceof LaneGroup && group.outcomes.summary(id)?.note === ResultNote.STORED;
  return [...notes.keys()].filter((at) => notes[at] === ResultNote.NO_SPACE && !isStored(ids[at]));
}

/** The form of an error that dead letters have as their `reason`: no stack, and at most 1 KiB. */
export function reasonOf(error: string): string {
  return cutText(withoutStack(error), REASON_BYTES_MAX);
}

/** Whether errors and results may be stored. A settlement applies without them too, so that workers can drain a queue. */
export function hasRoomForDetails(context: QueueContext, target: QueueTarget, ids: readonly number[] = []): boolean {
  const paxos_group = context.paxosGroupOf(target);
  const has_space = context.options.hasSpace(paxos_group) && context.hasStateSpace(paxos_group);
  const partition = context.partition(target);
  // A large spawn keeps its children's queue at the memory limit, and their parent must still get their results.
  const goesToParent = (id: number): boolean =>
    workflowsOf(partition)?.children.reportsResult(id, target.group_id) === true;
  return has_space && (context.memory.hasRoom(partition) || ids.some(goesToParent));
}

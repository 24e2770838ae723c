/** Redrives and drops dead letters by their ids or all at once, and records what such a change covers. */

import type {
  ChangeRecord,
  DeadMessagesRequest,
  DeadMessagesResponse,
  QueueTarget,
  Removal,
  RemovalRequest,
} from '../../../../protocol/messages.js';
import { checkArgument, checkInteger, QueueError } from '../../../../protocol/queues/errors.js';
import { checkBatch } from '../../../../protocol/queues/limits.js';
import { checkName } from '../../../../protocol/queues/settings.js';
import { optionalHash } from '../../../delivery/names.js';
import {
  type Admission,
  admitForGroup,
  admitInPartition,
  hasRecordForGroup,
  notesOf,
  recordForGroup,
  recordsEveryAnswer,
  refused,
  storedRecord,
  storeRecord,
  withNotes,
} from '../../../host/changes/change_admission.js';
import { countOf } from '../../../host/changes/records.js';
import type { QueueContext } from '../../../host/context.js';
import { ownRenewalFor } from '../../identities/master/new_keys.js';

/** Handles one step of a RedriveMessages or DropMessages request. */
export async function removeDeadLetters(
  context: QueueContext,
  target: QueueTarget,
  request: DeadMessagesRequest,
  redrive: boolean,
): Promise<DeadMessagesResponse> {
  const { ids, all, step, change, force, only_staying } = request;
  checkBatch(ids.length);
  checkArgument(!all || ids.length === 0, 'set either ids or all, not both');
  for (const id of ids) checkInteger('each id', id, 1);
  checkInteger('before', request.before, 0);
  checkInteger('from', request.from, 0);
  const from_step_hash = optionalHash('from_step', request.from_step);
  const renewal = redrive ? ownRenewalFor(context, target, request) : 0;
  const nameOf = (number: number): string => `${redrive ? 'redrive' : 'drop'} ${number}`;
  const { earlier, record } = admitForGroup(context, target, change, nameOf(step));
  const progressOf = (count: number, before: number): DeadMessagesResponse => {
    const { left_out = 0, next = 0 } = recordForGroup(context, target, change, nameOf(step)) ?? {};
    const oldest = context.find(target)?.groups.get(target.group_id)?.dead.firstFrom(next);
    // A repetition also takes the steps that another attempt has finished, because it needs their counts.
    const continues =
      (oldest !== undefined && oldest.position < before) ||
      hasRecordForGroup(context, target, change, nameOf(step + 1));
    return { count, left_out, from: next, next: continues ? before : 0 };
  };
  if (earlier !== undefined) return progressOf(countOf(earlier), earlier.before);
  const partition = context.partition(target);
  const is_empty = partition.group(target.group_id).dead.count === 0;
  if (is_empty && record === undefined) return { count: 0, left_out: 0, from: 0, next: 0 };
  // An attempt that was applied first has fixed the selection.
  const respond = (count: number, before: number): DeadMessagesResponse =>
    progressOf(count, storedRecord(context, target, record)?.before ?? before);
  const { dead_letter_queue } = partition.settings;
  // The dead letter may already have a copy there, and a redrive would leave the message in both queues.
  if (redrive && dead_letter_queue !== '' && !is_empty && !only_staying) {
    const detail = `the dead letters are moving to queue "${dead_letter_queue}": receive them there`;
    const error = new QueueError('queue_in_use', detail);
    if (record === undefined) throw error;
    const recording = context.apply(target, 'dead_letters', { change: refused(record, error) });
    // Only a repetition can have an abandoned copy, so a first attempt learns the reason even if the log is busy.
    return respond(await (change?.age_ms === 0 ? recording.catch(() => Promise.reject(error)) : recording), 0);
  }
  const before = all && !is_empty ? request.before || partition.end_position : 0;
  const command = {
    redrive,
    ids: is_empty ? [] : ids,
    from: request.from,
    before,
    is_forced: force,
    only_staying,
    from_step_hash,
    renewal,
    change: record && { ...record, before },
  };
  return respond(await context.apply(target, 'dead_letters', command), before);
}

/** Handles a RecordRemoval request. */
export async function recordRemoval(
  context: QueueContext,
  target: QueueTarget,
  { redrive, removal, change }: RemovalRequest,
): Promise<Removal> {
  checkArgument(removal !== undefined, 'the request needs a removal');
  const { dead_letter_queue, last_group_id, count, left_out } = removal;
  if (dead_letter_queue !== '') checkName('queue', dead_letter_queue);
  checkInteger('count', count, -1);
  checkInteger('left_out', left_out, 0);
  const partition = context.partition(target);
  const admit = (moment: 'begin' | 'end'): Admission => {
    const name = `${moment} ${redrive ? 'redrive' : 'drop'} ${partition.queue.name}`;
    return admitInPartition(context, partition, { stamp: change, name });
  };
  const removalIn = (first: ChangeRecord | undefined): Removal => {
    const noted = first && notesOf(first).removal;
    return noted ? { left_out: first.left_out, ...noted } : removal;
  };
  const end = admit('end');
  const { earlier, record } = end.earlier !== undefined || count >= 0 ? end : admit('begin');
  if (record === undefined || !recordsEveryAnswer(context, target)) return removalIn(earlier);
  await storeRecord(
    context,
    target,
    withNotes({ ...record, left_out }, { removal: { dead_letter_queue, last_group_id, count } }),
  );
  return removalIn(storedRecord(context, target, record));
}

/** Handles the request with which a worker asks what a workflow has to undo. */
import { cutText } from '../../../../common/text/error_text.js';
import {
  decode,
  type Init,
  type QueueTarget,
  type UndoRequest,
  type UndoResponse,
} from '../../../../protocol/messages.js';
import { checkInteger } from '../../../../protocol/queues/errors.js';
import { ERROR_BYTES_MAX, REASON_BYTES_MAX } from '../../../../protocol/queues/limits.js';
import type { QueueContext } from '../../../host/context.js';
import type { RecordReader } from '../../../host/record_reader.js';
import { workflowsOf } from '../state/slot.js';
import { checkUndo } from '../state/undo_command.js';
import { findStoppedSpawns } from '../state/undo_redrives.js';
import { readNames } from './journal_reader.js';
import { checkWrite } from './write_checks.js';

/** Handles an Undo request, with at most one command. It needs no free memory, because it lets a workflow end. */
export async function undo(
  context: QueueContext,
  reader: RecordReader,
  target: QueueTarget,
  request: UndoRequest,
): Promise<Init<UndoResponse>> {
  const { id, lease, generation } = request;
  checkWrite(request);
  checkInteger('the size of the reason', Buffer.byteLength(request.reason), 0, ERROR_BYTES_MAX);
  // A full disk admits only a small command.
  const has_space = context.options.hasSpace(context.paxosGroupOf(target));
  const reason = Buffer.from(has_space ? request.reason : cutText(request.reason, REASON_BYTES_MAX));
  const command = { id, lease, generation, reason };
  const group = context.partition(target).group(target.group_id);
  const checked = checkUndo(group, command);
  context.unconfirmed.confirm(target, [lease]);
  const result = 'result' in checked ? checked.result : await context.apply(target, 'undo', command);
  if (result === null) return { suspended: true };
  if ('undos' in result) {
    const starts = (await reader.read(target.queue_id, result.undos)).map((record) => decode('JournalEntry', record));
    return { undos: starts.map(({ name, value }) => ({ name, action_key: value })) };
  }
  if (result.reason === null) return { dead_reason: request.reason };
  const workflows = workflowsOf(group);
  const journal = workflows?.journals.get(group, id);
  const stopped = workflows && journal ? findStoppedSpawns(workflows, journal).slice(0, 1) : [];
  const [[stored = reason], [spawn]] = await Promise.all([
    reader.read(target.queue_id, [result.reason]),
    readNames(reader, target.queue_id, stopped),
  ]);
  const refusal = Buffer.from(stored).toString();
  return { dead_reason: spawn === undefined ? refusal : withStoppedSpawn(refusal, spawn) };
}

/** Tells the operator why a plain redrive only makes the same dead letter again. */
function withStoppedSpawn(refusal: string, spawn: string): string {
  const problem = `only some children of step "${spawn}" are acknowledged, so a plain redrive cannot continue`;
  const note = ` (${problem}: redrive from that step to repeat them all under new keys, or drop the message)`;
  return cutText(refusal, REASON_BYTES_MAX - Buffer.byteLength(note)) + note;
}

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
import { checkUndo } from '../state/undo_command.js';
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
  const checked = checkUndo(context.partition(target).group(target.group_id), command);
  context.unconfirmed.confirm(target, [lease]);
  const result = 'result' in checked ? checked.result : await context.apply(target, 'undo', command);
  if (result === null) return { suspended: true };
  if ('undos' in result) {
    const starts = (await reader.read(target.queue_id, result.undos)).map((record) => decode('JournalEntry', record));
    return { undos: starts.map(({ name, value }) => ({ name, action_key: value })) };
  }
  if (result.reason === null) return { dead_reason: request.reason };
  const [stored = reason] = await reader.read(target.queue_id, [result.reason]);
  return { dead_reason: Buffer.from(stored).toString() };
}

/** The JSON form of the status of a message in one group. */
import { isUtf8 } from 'node:buffer';
import { LISTED_STATES, OUTCOMES, ResultNote } from '../../protocol/queues/methods.js';
import type { MessageStatus } from '../../store_client/queues/message_pages.js';
import { Count, formatInstant, instant } from './fields.js';
import { type Static, Type } from './schema.js';

/** The reasons for which an acknowledged message has no result, with their notes. */
export const OMISSION_NOTES = {
  too_large: ResultNote.TOO_LARGE,
  not_encodable: ResultNote.NOT_ENCODABLE,
  no_space: ResultNote.NO_SPACE,
} as const;
const OMISSIONS = ['too_large', 'not_encodable', 'no_space'] as const;
const WAITS = ['delay', 'retry', 'key', 'tenant', 'rate', 'pause', 'worker'] as const;

const FailedAttempt = Type.Object(
  {
    attempt: Count,
    at: instant('When the attempt failed.'),
    reason: Type.String({ description: 'The error. The Node SDK adds its causes and its stack.' }),
  },
  { title: 'FailedAttempt' },
);

/** The schema of a status. */
export const Status = Type.Object({
  group: Type.String({ description: 'Empty if the queue has no group.' }),
  state: Type.Enum([...LISTED_STATES, 'settled']),
  attempts: Count,
  ...Type.AllOptional({
    reason: Type.String({
      description: 'The last error of a dead letter, without its stack, or the reason of an abort. It is cut to 1 KiB.',
    }),
    outcome: Type.Enum(OUTCOMES, { description: 'Set once the group is done with the message.' }),
    abort_requested: Type.Boolean({
      description: 'Set while the handler of an aborted message still holds its lease.',
    }),
    replaced_by: Type.String({ description: 'For the outcome `replaced`: the id of the last message of its series.' }),
    started_at: instant('With `keep_results`: when the last attempt began.'),
    finished_at: instant('With `keep_results`: when the last attempt or the abort ended the message.'),
    waiting_for: Type.Enum(WAITS, { description: 'Why no worker has the message yet.' }),
    due_at: instant('The end of the delay, the backoff or the lease.'),
    errors: Type.Array(FailedAttempt, { description: 'The last five failed attempts, oldest first.' }),
    errors_omitted: Type.Boolean({ description: 'Set if the store had no space for some errors.' }),
    worker: Type.String({ description: 'The holder of the lease. A failover loses it.' }),
    progress: Type.String({ description: 'The last text that the holder has reported. A failover loses it.' }),
    result: Type.String({ description: 'The result of the ack, if it is valid UTF-8.' }),
    result_base64: Type.String({ description: 'The result of the ack, if it is not valid UTF-8.' }),
    result_omitted: Type.Enum(OMISSIONS, { description: 'Why the result of the ack was not stored.' }),
  }),
});

/** Converts a status. It has only the fields that apply. */
export function statusJson({
  group,
  state,
  attempts,
  reason,
  replaced_by,
  details,
}: MessageStatus): Static<typeof Status> {
  const json: Static<typeof Status> = {
    group,
    state,
    attempts,
    ...((state === 'dead' || reason !== '') && { reason }),
  };
  if (details === undefined) {
    if (state === 'dead' || state === 'settled') json.outcome = state === 'dead' ? 'dead_lettered' : 'unknown';
    return json;
  }
  const { due_ms, errors, errors_omitted, worker, progress, result_note } = details;
  const outcome = OUTCOMES.find((each) => each === details.outcome);
  const waiting_for = WAITS.find((each) => each === details.waiting_for);
  const result_omitted = OMISSIONS.find((each) => OMISSION_NOTES[each] === result_note);
  if (outcome !== undefined) json.outcome = outcome;
  if (details.abort_requested) json.abort_requested = true;
  if (replaced_by !== undefined) json.replaced_by = replaced_by;
  if (details.started_ms > 0) json.started_at = formatInstant(details.started_ms);
  if (details.finished_ms > 0) json.finished_at = formatInstant(details.finished_ms);
  if (waiting_for !== undefined) json.waiting_for = waiting_for;
  if (due_ms > 0) json.due_at = formatInstant(due_ms);
  if (errors.length > 0)
    json.errors = errors.map(({ attempt, at_ms, reason }) => ({ attempt, at: formatInstant(at_ms), reason }));
  if (errors_omitted) json.errors_omitted = true;
  if (worker !== '') json.worker = worker;
  if (progress !== '') json.progress = progress;
  if (result_omitted !== undefined) json.result_omitted = result_omitted;
  if (result_note !== ResultNote.STORED) return json;
  const result = Buffer.from(details.result);
  if (isUtf8(result)) json.result = result.toString();
  else json.result_base64 = result.toString('base64');
  return json;
}

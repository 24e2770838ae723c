/** The JSON form of the status of a message in one group. */
import { isUtf8 } from 'node:buffer';
import type { JournalEntry, MessageDetails } from '../../protocol/messages.js';
import { LISTED_STATES, OUTCOMES, ResultNote } from '../../protocol/queues/methods.js';
import { STEP_KINDS } from '../../protocol/queues/workflows.js';
import type { MessageStatus } from '../../store_client/queues/message_pages.js';
import { Count, formatInstant, instant } from './fields.js';
import { Parent } from './message_json.js';
import { type Static, type TObject, Type } from './schema.js';

/** The reasons for which an acknowledged message has no result, with their notes. */
export const OMISSION_NOTES = {
  too_large: ResultNote.TOO_LARGE,
  not_encodable: ResultNote.NOT_ENCODABLE,
  no_space: ResultNote.NO_SPACE,
} as const;
const OMISSIONS = ['too_large', 'not_encodable', 'no_space'] as const;
const WAITS = [
  'delay',
  'retry',
  'key',
  'tenant',
  'rate',
  'pause',
  'concurrency',
  'worker',
  'sleep',
  'signal',
  'children',
] as const;

const FailedAttempt = Type.Object(
  {
    attempt: Count,
    at: instant('When the attempt failed.'),
    reason: Type.String({ description: 'The error. The Node SDK adds its causes and its stack.' }),
  },
  { title: 'FailedAttempt' },
);

/** The schemas of the fields that show a result. */
export const RESULT_FIELDS = {
  result: Type.String({ description: 'The result of the ack, if it is valid UTF-8.' }),
  result_base64: Type.String({ description: 'The result of the ack, if it is not valid UTF-8.' }),
  result_omitted: Type.Enum(OMISSIONS, { description: 'Why the result of the ack was not stored.' }),
};

/** The schema of a journal. */
export const Steps = Type.Array(
  Type.Object(
    {
      name: Type.String(),
      kind: Type.Enum(STEP_KINDS),
      value: Type.Optional(Type.String({ description: 'JSON text, if the step has a value.' })),
      at: instant('When the step was recorded.'),
    },
    { title: 'Step' },
  ),
  { description: "The finished steps of the message's workflow. A listing leaves them out." },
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
    ...RESULT_FIELDS,
    steps: Steps,
    steps_omitted: Type.Boolean({ description: 'Set if the journals of other groups have filled the reply.' }),
    waiting_step: Type.String({ description: 'The name of the wait for which the workflow is suspended.' }),
    signals: Type.Array(Type.Object({ name: Type.String(), at: instant('When the signal arrived.') }), {
      description: 'The signals that no wait has taken.',
    }),
    children: Type.Object({ total: Count, acknowledged: Count, failed: Count }),
    parent: Parent,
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
  const { due_ms, errors, errors_omitted, worker, progress, children, journal } = details;
  const outcome = OUTCOMES.find((each) => each === details.outcome);
  const waiting_for = WAITS.find((each) => each === details.waiting_for);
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
  if (children !== undefined) json.children = children;
  if (journal?.steps.length) json.steps = stepsJson(journal.steps);
  if (journal?.signals.length)
    json.signals = journal.signals.map(({ name, at_ms }) => ({ name, at: formatInstant(at_ms) }));
  if (journal?.waiting_step) json.waiting_step = journal.waiting_step;
  if (journal?.is_omitted) json.steps_omitted = true;
  return Object.assign(json, resultJson(details));
}

/** Converts a result, or the reason why there is none. */
export function resultJson({
  result,
  result_note,
}: Pick<MessageDetails, 'result' | 'result_note'>): Partial<Static<TObject<typeof RESULT_FIELDS>>> {
  const result_omitted = OMISSIONS.find((each) => OMISSION_NOTES[each] === result_note);
  if (result_note !== ResultNote.STORED) return result_omitted === undefined ? {} : { result_omitted };
  const bytes = Buffer.from(result);
  return isUtf8(bytes) ? { result: bytes.toString() } : { result_base64: bytes.toString('base64') };
}

/** Converts the entries of a journal. */
export function stepsJson(entries: readonly JournalEntry[]): Static<typeof Steps> {
  return entries.map(({ name, kind, value, at_ms }) => {
    return { name, kind: STEP_KINDS[kind] ?? 'run', at: formatInstant(at_ms), ...(value !== '' && { value }) };
  });
}

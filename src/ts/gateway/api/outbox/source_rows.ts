/** The schemas and conversions of what an outbox's relay says about its rows. */
import { OUTBOX_ID } from '../../../common/queue_api/message_fields.js';
import { cutText } from '../../../common/text/error_text.js';
import type { Init, RowAbort, SourceRow } from '../../../protocol/messages.js';
import { REASON_BYTES_MAX } from '../../../protocol/queues/limits.js';
import { ABORT_VERDICTS, SEND_VERDICTS, Verdict, type VerdictName } from '../../../protocol/queues/verdicts.js';
import { instant, Name, parseInstant, shortText } from '../fields.js';
import { type Static, Type } from '../schema.js';

/** The schema of the id by which a queue recognises the rows of one outbox. */
export const Outbox = shortText("The outbox's own random id. The source's id must then begin with `outbox-`.");
/** The schema of the message that a row has found. */
export const Target = Type.String({ maxLength: 36, description: 'An outbox id, or else the id of a message.' });
/** The schema of an outbox id. */
export const OutboxId = Type.String({ pattern: OUTBOX_ID.source, description: "The message's header `outbox-id`." });
/** The schema of the time of a row. */
export const CreatedAt = instant('When the row was written.');
/** The description of the verdict that a request passes back. */
export const FIRST_VERDICT = { description: 'The first verdict of a row that is sent again after a restore.' };

/** The options of an abort. */
export const ABORT_FIELDS = Type.AllOptional({
  group: Type.String({ ...Name, description: 'The default is every group.' }),
  reason: Type.String({ description: 'A text that the status shows. It is cut to 1 KiB.' }),
  force: Type.Boolean({
    description: 'Ends a waiting workflow without the clean-up of a handler that catches aborts.',
  }),
});

/** The schema of what a send says about the row of one message. */
export const Row = Type.Object(
  Type.AllOptional({
    verdict: Type.Enum(SEND_VERDICTS, FIRST_VERDICT),
    target: Target,
    created_at: CreatedAt,
    may_have_run: Type.Boolean({ description: 'The row has no verdict, but a lost cluster may have got it.' }),
    abort: Type.Object(
      {
        ...ABORT_FIELDS,
        ...Type.AllOptional({ verdict: Type.Enum(ABORT_VERDICTS, FIRST_VERDICT), created_at: CreatedAt }),
      },
      { description: 'Aborts the message before any delivery. The abort still needs a row of its own.' },
    ),
  }),
  { title: 'OutboxRow', description: 'Only with `source.outbox`: what the relay knows about the row.' },
);

/** Converts the row at `path` of a request. Throws ApiError. */
export function toRow(json: Static<typeof Row> | undefined, path: string): Init<SourceRow> {
  if (json === undefined) return {};
  const { verdict, target, created_at, may_have_run, abort } = json;
  return {
    verdict: Verdict[verdict ?? 'none'],
    target,
    created_ms: timeOf(created_at, path),
    may_have_run,
    abort: abort && { ...toAbort(abort, abort.verdict), created_ms: timeOf(abort.created_at, `${path}.abort`) },
  };
}

/** Converts the options of an abort. */
export function toAbort(
  { group, reason = '', force }: { group?: string; reason?: string; force?: boolean },
  verdict: VerdictName | undefined,
): Init<RowAbort> {
  return { group, reason: cutText(reason, REASON_BYTES_MAX), force, verdict: Verdict[verdict ?? 'none'] };
}

function timeOf(created_at: string | undefined, path: string): number {
  return created_at === undefined ? 0 : parseInstant(created_at, `${path}.created_at`);
}

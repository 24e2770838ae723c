/** Sends numbered rows to a queue, for the relay and for the inbox's follow-ups. */
import { DELAY_MS_MAX } from '../common/queue_api/api_limits.js';
import { FrameKind } from '../common/stream/stream_frames.js';
import { argumentError, fromProblem, PhxQueueError } from '../sdk/errors.js';
import type { Session } from '../sdk/session.js';
import type { ResultJson } from '../sdk/wire.js';
import { toAscii } from './database.js';

/** Messages with consecutive numbers of the source `id`. `previous` is the last number of the batch before. */
export interface NumberedBatch {
  readonly id: string;
  readonly previous: number;
  readonly first: number;
  readonly messages: readonly unknown[];
}

/** What has become of a batch. */
export interface BatchOutcome {
  /** The messages' ids, or none without a reply. An id is '' if the queue has refused the message, or had its number. */
  readonly ids: readonly string[];
  /** Set unless every partition has stored its part. */
  readonly error: PhxQueueError | undefined;
}

/** Sends a batch. */
export async function postBatch(
  session: Session,
  queue: string,
  { id, previous, first, messages }: NumberedBatch,
  signal?: AbortSignal,
): Promise<BatchOutcome> {
  const body = { messages, source: { id, first_sequence: first, previous_sequence: previous } };
  try {
    const options = { body, repeatable: true, signal };
    const reply = await session.call<{ results?: ResultJson[] }>({ kind: FrameKind.SEND, queue }, options);
    if (reply?.results?.length !== messages.length) throw new PhxQueueError('bad_reply', 'the reply lacks results');
    const problem = reply.results.find(({ error }) => error !== undefined)?.error;
    return { ids: reply.results.map((result) => result.id ?? ''), error: problem && fromProblem(problem) };
  } catch (error) {
    if (error instanceof PhxQueueError) return { ids: [], error };
    throw error;
  }
}

/** Whether the cluster will always refuse one of the messages, as opposed to the request around them. */
export function isAboutRows({ code, status, field }: PhxQueueError): boolean {
  // `invalid_json` means a row that is nested too deeply.
  if (code === 'message_too_large' || code === 'invalid_json' || status === 413) return true;
  return status === 400 && field?.startsWith('messages') === true;
}

/** Returns the JSON of a row. Throws for a time that the cluster would refuse only after the commit. */
export function toRowText(message: { readonly deliver_at?: string | undefined }): string {
  const { deliver_at } = message;
  if (deliver_at !== undefined && Date.parse(deliver_at) > Date.now() + DELAY_MS_MAX) {
    throw argumentError(`deliverAt must be at most 366 days ahead, not ${deliver_at}`);
  }
  return toAscii(JSON.stringify(message));
}

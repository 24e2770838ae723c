/** The identity by which an inbox recognises a message. Committed rows depend on it, so it must never change. */
import { createHash } from 'node:crypto';
import { OUTBOX_ID_HEADER } from './message_fields.js';

/** The fields of a delivery that its identity depends on, besides the body. */
interface Identified {
  readonly id: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly key?: string | undefined;
  readonly tenant?: string | undefined;
}

/**
 * A row of the outbox that is sent again after a restore has a new message id, but the same header. The digest keeps
 * the messages apart whose sender has copied the headers of another message.
 */
function identityOf({ id, headers, key, tenant }: Identified, body: Uint8Array): string {
  const outbox_id = headers[OUTBOX_ID_HEADER];
  if (outbox_id === undefined) return id;
  return createHash('sha256')
    .update(JSON.stringify([outbox_id, key, tenant]))
    .update(body)
    .digest('base64url');
}

/** The `inbox_id` of a delivery. A child's has a second part, which stays the same when a replay sends it again. */
export function inboxIdOf(message: Identified, body: Uint8Array, stable_id: string | undefined): string {
  const identity = identityOf(message, body);
  return stable_id === undefined ? identity : `${identity} ${stable_id}`;
}

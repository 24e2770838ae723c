/** The ids of outbox rows. Calls that name a message take one, which only the database can translate. */

import { shared } from '../../common/copies.js';
import { OUTBOX_ID } from '../../common/queue_api/message_fields.js';
import { abortError, PhxQueueError } from '../base/errors.js';
import { pause } from '../base/waiting.js';
import type { Session } from '../session/session.js';

/** How often a wait asks the database whether the relay has sent a row. */
const OUTBOX_POLL_MS = 200;

/** By client: for each of its databases, a function that finds the message id of an outbox row. */
export const outbox_lookups: WeakMap<Session, Map<object, (id: string) => Promise<string | undefined>>> = shared(
  'outbox lookups',
  new WeakMap(),
);

/**
 * Resolves to the message id for an `outboxId`, or to undefined while the relay has recorded none. Any other value is
 * returned as it is.
 */
export async function translateId<Which>(session: Session, which: Which): Promise<Which | string | undefined> {
  if (typeof which !== 'string' || !OUTBOX_ID.test(which)) return which;
  const lookups = outbox_lookups.get(session);
  if (lookups === undefined) {
    throw new PhxQueueError('message_not_found', 'to find a message by its outboxId, call outbox.attach(pool, client)');
  }
  for (const lookUp of lookups.values()) {
    const id = await lookUp(which);
    if (id !== undefined) return id;
  }
  return undefined;
}

/** Like `translateId`, but waits until the relay has recorded the id, or until the signal fires. */
export async function awaitMessageId(session: Session, outbox_id: string, signal: AbortSignal): Promise<string> {
  for (;;) {
    const id = await translateId(session, outbox_id);
    if (id !== undefined) return id;
    await pause(OUTBOX_POLL_MS, signal);
    session.checkUsable();
    if (signal.aborted) throw abortError(signal);
  }
}

/** Like `translateId`, but rejects with `message_not_found` while the relay has recorded no id. */
export async function requireId<Which>(session: Session, which: Which): Promise<Which | string> {
  const id = await translateId(session, which);
  if (id !== undefined || which === undefined) return id ?? which;
  throw new PhxQueueError('message_not_found', 'the relay has not sent this row of the outbox, or has not kept its id');
}

/**
 * Checks a message, and makes the record that a store keeps of it. The functions that only copy or test each field are
 * generated from `SENT_FIELDS`, and this file exports them too.
 */
import { checkFields, checkSizes, sizeOfHeader } from '../../common/queue_api/message_check.js';
import { OUTBOX_ID_HEADER, type StoredField } from '../../common/queue_api/message_fields.js';
import { type ForwardedContent, fieldsOf, forwardedContent, storedCopy } from '../generated/message_copies.js';
import { encode, type Init, type MessageOrigin, type QueueMessage } from '../messages.js';
import { CheckedRecord } from './checked_record.js';
import { checkInteger } from './errors.js';
import { PRIORITY_MAX, QUEUE_ERRORS } from './limits.js';

export { fieldsOf, fromJson, readLeased, readStored, storedCopy } from '../generated/message_copies.js';

/** What the record of a message contains. */
export type StoredContent = ForwardedContent &
  Pick<QueueMessage, StoredField | 'sent_at_ms' | 'origin'> &
  Partial<Pick<QueueMessage, 'parent'>>;

/** The fields of a record that identify its work. */
export type StoredIdentity = Pick<QueueMessage, 'has_stable_key' | 'work_id'> &
  Partial<Pick<QueueMessage, 'spawns_by_index'>>;

/** Checks a message against the limits, and returns its size. Throws QueueError. */
export function checkMessage(message: Init<QueueMessage>): number {
  if (message instanceof CheckedRecord) return message.bytes;
  const { body, headers = [], deliver_at_ms = 0, start_by_ms = 0 } = message;
  checkInteger('deliver_at_ms', deliver_at_ms, 0);
  checkInteger('start_by_ms', start_by_ms, 0);
  checkFields(fieldsOf(message), QUEUE_ERRORS);
  const body_bytes = body?.length ?? 0;
  let header_bytes = 0;
  for (const { name = '', type = '', value } of headers) {
    header_bytes += sizeOfHeader(name, Buffer.byteLength(type) + (value?.length ?? 0), QUEUE_ERRORS);
  }
  checkSizes(body_bytes, header_bytes, QUEUE_ERRORS);
  return body_bytes + header_bytes;
}

function hasOutboxId(message: QueueMessage): boolean {
  if (message instanceof CheckedRecord) return message.has_outbox_id;
  return message.headers.some(({ name }) => name === OUTBOX_ID_HEADER);
}

/** Returns the record of a new message. With `marks_outbox_copy`, a header `outbox-id` counts as copied. */
export function newRecord(
  message: QueueMessage,
  sent_at_ms: number,
  marks_outbox_copy = false,
  identity?: StoredIdentity,
  key = message.key,
): Uint8Array {
  const is_outbox_copy = marks_outbox_copy && hasOutboxId(message);
  const is_stamped = message instanceof CheckedRecord && !is_outbox_copy && !identity?.work_id && key === message.key;
  const stamped = is_stamped ? message.stamp(sent_at_ms, identity !== undefined) : undefined;
  if (stamped !== undefined) return stamped;
  const stored = storedCopy(message, sent_at_ms);
  const copy = key === message.key ? stored : { ...stored, key };
  return encode('QueueMessage', is_outbox_copy || identity ? { is_outbox_copy, ...identity, ...copy } : copy);
}

/** What a message keeps when it moves to another queue, together with what it gets there. */
export function forwardedCopy(
  message: ForwardedContent & Partial<Pick<QueueMessage, 'is_outbox_copy' | 'outbox_tag'>>,
  origin?: Init<MessageOrigin>,
  sent_at_ms?: number,
  dedup_id?: string,
): ForwardedContent & Init<QueueMessage> {
  const { priority } = message;
  // The other limits do not apply, because the message may be an item of a pub.
  if (priority !== undefined) checkInteger('priority', priority, 0, PRIORITY_MAX);
  const copy = forwardedContent(message, origin, sent_at_ms, dedup_id);
  if (message.outbox_tag) return { outbox_tag: message.outbox_tag, ...copy };
  return message.is_outbox_copy ? { is_outbox_copy: true, ...copy } : copy;
}

/** Checks and copies the fields of a message by hand, for speed. Each function fails to compile if it lacks a field. */
import type { LeveledFeature } from '../../common/queue_api/feature_levels.js';
import { checkFields, checkSizes, sizeOfHeader } from '../../common/queue_api/message_check.js';
import {
  type FieldsWith,
  OUTBOX_ID_HEADER,
  type StoredField,
  type WithAll,
} from '../../common/queue_api/message_fields.js';
import { decode, encode, type Init, type LeasedMessage, type MessageOrigin, type QueueMessage } from '../messages.js';
import { CheckedRecord } from './checked_record.js';
import { checkInteger } from './errors.js';
import { DEFAULT_PRIORITY, PRIORITY_MAX, QUEUE_ERRORS } from './limits.js';
import { fieldsOf } from './message_fields.js';

type ForwardedField = 'body' | 'headers' | 'buffer_type' | FieldsWith<{ kept: 'forwarded' }>;

/** What the record of a message holds. */
export type StoredContent = Pick<QueueMessage, ForwardedField | StoredField | 'sent_at_ms' | 'origin'> &
  Partial<Pick<QueueMessage, 'parent'>>;

/** The fields of a record that identify its work. */
export type StoredIdentity = Pick<QueueMessage, 'has_stable_key' | 'work_id'>;

/** Checks a message against the limits, and returns its size. Throws QueueError. */
export function checkMessage(message: Init<QueueMessage>): number {
  if (message instanceof CheckedRecord) return message.bytes;
  const { body, headers = [], deliver_at_ms = 0 } = message;
  checkInteger('deliver_at_ms', deliver_at_ms, 0);
  checkFields(fieldsOf(message), QUEUE_ERRORS);
  const body_bytes = body?.length ?? 0;
  let header_bytes = 0;
  for (const { name = '', type = '', value } of headers) {
    header_bytes += sizeOfHeader(name, Buffer.byteLength(type) + (value?.length ?? 0), QUEUE_ERRORS);
  }
  checkSizes(body_bytes, header_bytes, QUEUE_ERRORS);
  return body_bytes + header_bytes;
}

/** The feature with the highest level that the fields of some messages need, if they need any. */
export function newestFeatureOf(messages: readonly Init<QueueMessage>[]): LeveledFeature | undefined {
  if (messages.some(hasJobOptions)) return 'job_options';
  return messages.some(hasLane) ? 'lanes' : undefined;
}

function hasLane({ priority = DEFAULT_PRIORITY, tenant }: Init<QueueMessage>): boolean {
  return priority !== DEFAULT_PRIORITY || Boolean(tenant);
}

/** Whether a message sets `dedup_mode`, `max_delay_ms` or `retry`. */
export function hasJobOptions({ dedup_mode = '', max_delay_ms = -1, retry }: Init<QueueMessage>): boolean {
  return (dedup_mode !== '' && dedup_mode !== 'window') || max_delay_ms !== -1 || retry !== undefined;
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
): Uint8Array {
  const is_outbox_copy = marks_outbox_copy && hasOutboxId(message);
  const is_stamped = message instanceof CheckedRecord && !is_outbox_copy && !identity?.work_id;
  const stamped = is_stamped ? message.stamp(sent_at_ms, identity !== undefined) : undefined;
  if (stamped !== undefined) return stamped;
  const copy = storedCopy(message, sent_at_ms);
  return encode('QueueMessage', is_outbox_copy || identity ? { is_outbox_copy, ...identity, ...copy } : copy);
}

/** The content of the record of a new message. */
export function storedCopy(message: QueueMessage, sent_at_ms: number): Init<QueueMessage> {
  const { body, key, headers, dedup_id, priority, tenant, parent, outbox_tag } = message;
  // biome-ignore format: the fields share lines.
  return {
    body, key: key || undefined, headers, dedup_id: dedup_id || undefined, priority, tenant, sent_at_ms, parent,
    outbox_tag,
  } satisfies WithAll<StoredField>;
}

/** What a message keeps when it moves to another queue, together with what it gets there. */
export function forwardedCopy(
  message: Pick<QueueMessage, ForwardedField> & Partial<Pick<QueueMessage, 'is_outbox_copy' | 'outbox_tag'>>,
  origin?: Init<MessageOrigin>,
  sent_at_ms?: number,
  dedup_id?: string,
): Pick<QueueMessage, ForwardedField> & Init<QueueMessage> {
  const { body, key, headers, buffer_type, priority, tenant } = message;
  // The other limits do not apply, because the message may be an item of a pub.
  if (priority !== undefined) checkInteger('priority', priority, 0, PRIORITY_MAX);
  const copy = { body, key, headers, buffer_type, priority, tenant, origin, sent_at_ms, dedup_id };
  if (message.outbox_tag) return { outbox_tag: message.outbox_tag, ...copy };
  return message.is_outbox_copy ? { is_outbox_copy: true, ...copy } : copy;
}

/** Decodes a record, and adds the message's ids. */
export function readStored(
  record: Uint8Array,
  id: string,
  sequence_number: number,
): StoredContent & { id: string; sequence_number: number } {
  const { body, key, headers, dedup_id, sent_at_ms, origin, buffer_type, priority, tenant, parent } = decode(
    'QueueMessage',
    record,
  );
  return {
    id,
    sequence_number,
    body,
    key,
    headers,
    dedup_id,
    sent_at_ms,
    origin,
    buffer_type,
    priority,
    tenant,
    parent,
  };
}

/** Like `readStored`, with the lease. Spreading the result of that function would copy each property again. */
export function readLeased(
  leased: LeasedMessage,
  id: string,
  receipt: string,
  lease_ms: number,
): ReturnType<typeof readStored> &
  StoredIdentity &
  Omit<LeasedMessage, 'id' | 'lease' | 'message'> & { receipt: string; lease_ms: number } {
  const { id: sequence_number, attempt, isolate, first_received_at_ms, keep_results, last_attempt, steps } = leased;
  const stored = decode('QueueMessage', leased.message);
  const { body, key, headers, dedup_id, sent_at_ms, origin, buffer_type, priority, tenant, parent } = stored;
  // biome-ignore format: two lines for the message, and the others for its lease
  return {
    id, sequence_number, body, key, headers, dedup_id, sent_at_ms, origin, buffer_type, priority, tenant, parent,
    has_stable_key: stored.has_stable_key, work_id: stored.work_id,
    receipt, lease_ms, attempt, isolate, first_received_at_ms, keep_results, last_attempt, steps,
    may_share: leased.may_share, excluded: leased.excluded, renewal: leased.renewal,
  };
}

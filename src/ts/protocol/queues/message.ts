/** Checks and copies the fields of a message by hand, for speed. Each function fails to compile if it lacks a field. */
import type { LeveledFeature } from '../../common/feature_levels.js';
import {
  type FieldName,
  type FieldsWith,
  isDedupMode,
  RETRY_FIELDS,
  SENT_FIELDS,
  type StoredField,
  type WithAll,
} from '../../common/message_fields.js';
import { decode, type Init, type LeasedMessage, type MessageOrigin, type QueueMessage } from '../messages.js';
import { checkArgument, checkInteger, QueueError } from './errors.js';
import { BODY_BYTES_MAX, checkKey, DEFAULT_PRIORITY, HEADER_OVERHEAD_BYTES, HEADERS_BYTES_MAX } from './limits.js';

type ForwardedField = 'body' | 'headers' | 'buffer_type' | FieldsWith<{ kept: 'forwarded' }>;

/** What the record of a message holds. */
export type StoredContent = Pick<QueueMessage, ForwardedField | StoredField | 'sent_at_ms' | 'origin'> &
  Partial<Pick<QueueMessage, 'parent'>>;

/** The checks of a message so far. `Left` names the fields that they have not covered. */
interface Checks<Left> {
  readonly left?: Left;
  text<Name extends FieldsWith<{ schema: { maxLength: number } }>>(
    name: Name,
    text?: string,
  ): Checks<Exclude<Left, Name>>;
  integer<Name extends FieldsWith<{ schema: { maximum: number } }>>(
    name: Name,
    value?: number,
  ): Checks<Exclude<Left, Name>>;
}

const CHECKED: Checks<never> = {
  text(name, text = '') {
    checkKey(name, text);
    return CHECKED;
  },
  integer(name, value) {
    if (value === undefined) return CHECKED;
    const { minimum, maximum } = SENT_FIELDS[name].schema;
    checkInteger(name, value, minimum, maximum);
    return CHECKED;
  },
};
/** The limit of `deliver_at` depends on the time, so the store checks it when it prepares the message. */
const UNCHECKED: Checks<Exclude<FieldName, 'deliver_at' | FieldsWith<{ feature: 'job_options' }>>> = CHECKED;

/** Checks a message against the limits, and returns its size. Throws QueueError. */
export function checkMessage(message: Init<QueueMessage>): number {
  const { body, headers = [], delay_ms = -1, deliver_at_ms = 0 } = message;
  UNCHECKED.text('key', message.key)
    .text('dedup_id', message.dedup_id)
    .text('tenant', message.tenant)
    .integer('priority', message.priority)
    .integer('delay_ms', delay_ms === -1 ? undefined : delay_ms) satisfies { readonly left?: never };
  checkInteger('deliver_at_ms', deliver_at_ms, 0);
  if (hasJobOptions(message)) checkJobOptions(message);
  checkArgument(delay_ms === -1 || deliver_at_ms === 0, 'set either delay_ms or deliver_at_ms, not both');
  const body_bytes = body?.length ?? 0;
  let header_bytes = 0;
  for (const { name = '', type = '', value } of headers) {
    checkArgument(name !== '', 'every header needs a name', 'headers');
    header_bytes += HEADER_OVERHEAD_BYTES + Buffer.byteLength(name) + Buffer.byteLength(type) + (value?.length ?? 0);
  }
  checkSize('body', body_bytes, BODY_BYTES_MAX);
  checkSize('headers', header_bytes, HEADERS_BYTES_MAX);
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

function checkJobOptions({ dedup_id, dedup_mode, max_delay_ms = -1, retry }: Init<QueueMessage>): void {
  const mode = dedup_mode || 'window';
  checkArgument(isDedupMode(mode), 'dedup_mode must be window, pending or replace', 'dedup_mode');
  checkArgument(mode === 'window' || Boolean(dedup_id), `the dedup_mode ${mode} needs a dedup_id`, 'dedup_mode');
  checkArgument(max_delay_ms === -1 || mode === 'replace', 'max_delay_ms needs the dedup_mode replace', 'max_delay_ms');
  if (max_delay_ms !== -1) CHECKED.integer('max_delay_ms', max_delay_ms);
  // The lowest value of each stands for the group's setting.
  for (const name of ['max_attempts', 'backoff_min_ms', 'backoff_max_ms'] as const) {
    const { minimum, maximum } = RETRY_FIELDS[name];
    checkInteger(`retry.${name}`, retry?.[name] ?? minimum, minimum - 1, maximum);
  }
}

/** The content of the record of a new message. */
export function storedCopy(message: QueueMessage, sent_at_ms: number): Init<QueueMessage> {
  const { body, key, headers, dedup_id, priority, tenant, parent } = message;
  // biome-ignore format: the fields share a line.
  return {
    body, key: key || undefined, headers, dedup_id: dedup_id || undefined, priority, tenant, sent_at_ms, parent,
  } satisfies WithAll<StoredField>;
}

/** What a message keeps when it moves to another queue, together with what it gets there. */
export function forwardedCopy(
  message: Pick<QueueMessage, ForwardedField>,
  origin?: Init<MessageOrigin>,
  sent_at_ms?: number,
  dedup_id?: string,
): Pick<QueueMessage, ForwardedField> & Init<QueueMessage> {
  const { body, key, headers, buffer_type, priority, tenant } = message;
  // The other limits do not apply, because the message may be an item of a pub.
  UNCHECKED.integer('priority', priority);
  return { body, key, headers, buffer_type, priority, tenant, origin, sent_at_ms, dedup_id };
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
  Omit<LeasedMessage, 'id' | 'lease' | 'message'> & { receipt: string; lease_ms: number } {
  const { id: sequence_number, attempt, isolate, first_received_at_ms, keep_results, last_attempt, steps } = leased;
  const { body, key, headers, dedup_id, sent_at_ms, origin, buffer_type, priority, tenant, parent } = decode(
    'QueueMessage',
    leased.message,
  );
  // biome-ignore format: one line for the message, and one for its lease
  return {
    id, sequence_number, body, key, headers, dedup_id, sent_at_ms, origin, buffer_type, priority, tenant, parent,
    receipt, lease_ms, attempt, isolate, first_received_at_ms, keep_results, last_attempt, steps,
  };
}

function checkSize(field: string, bytes: number, bytes_max: number): void {
  if (bytes <= bytes_max) return;
  throw new QueueError(
    'message_too_large',
    `the ${field} of a message may have ${bytes_max} bytes, but has ${bytes}`,
    false,
    field,
  );
}

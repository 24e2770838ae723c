/** Checks a message before it joins a request, where an invalid one would fail the messages of other callers. */

import { describeValue } from '../../common/describe.js';
import { type FieldName, SENT_FIELDS, type WithAll } from '../../common/message_fields.js';
import type { NamesOf } from '../../common/option_check.js';
import type { EncodedBody } from '../body.js';
import { argumentError, PhxQueueError, warnOnce } from '../errors.js';
import { BODY_BYTES_MAX, checkRange, HEADER_OVERHEAD_BYTES, HEADERS_BYTES_MAX, KEY_BYTES_MAX } from '../limits.js';
import { formatInstant } from '../wire.js';

/** The options of one message. */
export interface MessageOptions {
  /**
   * Messages with the same key are handled one at a time, in the order of the calls. It has 1 to 256 bytes.
   * @default no order
   */
  readonly key?: string | undefined;
  /** Metadata of up to 64 KiB, such as a W3C `traceparent`. */
  readonly headers?: Readonly<Record<string, string>> | undefined;
  /**
   * Delays the delivery, by at most 366 days.
   * @default the queue's `delayMs`
   */
  readonly delayMs?: number | undefined;
  /** Delays the delivery until this time, instead of `delayMs`. A number counts milliseconds since 1970. */
  readonly deliverAt?: Date | number | undefined;
  /** The queue stores only the first message with this id within its `dedupWindowMs`. It has 1 to 256 bytes. */
  readonly dedupId?: string | undefined;
  /**
   * From 0 to 9. A higher priority is delivered first, unless an earlier message has the same key.
   * @default 4
   */
  readonly priority?: number | undefined;
  /**
   * The customer that the message belongs to, in 1 to 256 bytes. Tenants take turns, and each has its own keys and
   * `dedupId`s.
   */
  readonly tenant?: string | undefined;
}

/** The names of the options of one message. */
export const MESSAGE_NAMES: NamesOf<MessageOptions> = {
  key: true,
  headers: true,
  delayMs: true,
  deliverAt: true,
  dedupId: true,
  priority: true,
  tenant: true,
};

/** A checked message. */
export interface Outgoing {
  /** The message as the HTTP API takes it. */
  readonly json: {
    readonly key: string | undefined;
    readonly dedup_id: string | undefined;
    readonly tenant?: string | undefined;
  };
  readonly bytes: number;
}

/** Throws `invalid_argument` or `message_too_large`. */
export function toOutgoing({ body, body_base64, bytes }: EncodedBody, options: MessageOptions): Outgoing {
  const { key, dedupId: dedup_id, delayMs: delay_ms, deliverAt, priority, tenant } = options;
  checkInteger('priority', priority, SENT_FIELDS.priority.schema);
  const headers = options.headers && { ...options.headers };
  checkInteger('delayMs', delay_ms, SENT_FIELDS.delay_ms.schema);
  if (delay_ms !== undefined && deliverAt !== undefined) throw argumentError('set either delayMs or deliverAt');
  const deliver_at = deliverAt === undefined ? undefined : formatInstant('deliverAt', deliverAt);
  const header_bytes = headers === undefined ? 0 : sizeOfHeaders(headers);
  checkSize('the body', bytes, BODY_BYTES_MAX);
  checkSize('the headers', header_bytes, HEADERS_BYTES_MAX);
  const json = { body, body_base64, key, headers, delay_ms, deliver_at, dedup_id, priority, tenant };
  return {
    json: json satisfies WithAll<FieldName>,
    bytes: bytes + header_bytes + sizeOfKey('key', key) + sizeOfKey('dedupId', dedup_id) + sizeOfKey('tenant', tenant),
  };
}

/**
 * Release 0.2.0 ignored `priority` and `tenant`, so a program may pass its own values under these names. A value of
 * another type is ignored, except for a tenant beside a `dedupId`: the ids of different customers would collide. A value
 * of the right type that is out of range is more likely a mistake, and is refused.
 */
export function tolerate(options: MessageOptions = {}): MessageOptions {
  const { priority, tenant }: { readonly priority?: unknown; readonly tenant?: unknown } = options;
  const is_own_priority = priority !== undefined && typeof priority !== 'number';
  const is_numbered = Number.isSafeInteger(tenant);
  const is_own_tenant =
    tenant === null ||
    is_numbered ||
    (tenant !== undefined && typeof tenant !== 'string' && options.dedupId === undefined);
  if (!is_own_priority && !is_own_tenant) return options;
  if (is_own_priority && priority !== null) {
    warnOnce('priority', `priority is ignored, because it must be a number, not ${describeValue(priority)}`);
  }
  if (is_own_tenant && !is_numbered && tenant !== null) {
    warnOnce('tenant', `tenant is ignored, because it must be a string, not ${describeValue(tenant)}`);
  }
  // A spread would lose the options that are inherited, such as the getters of a class.
  const all = Object.fromEntries(Object.keys(MESSAGE_NAMES).map((name) => [name, Reflect.get(options, name)]));
  return {
    ...all,
    priority: is_own_priority ? undefined : options.priority,
    tenant: is_numbered ? String(tenant) : is_own_tenant ? undefined : options.tenant,
  };
}

/** A message's key together with its tenant, because one key under two tenants is two keys. */
export function scopedKeyOf({ json: { key, tenant } }: Outgoing): string | undefined {
  return key === undefined || tenant === undefined ? key : `${tenant.length}:${tenant}${key}`;
}

function checkInteger(name: string, value: number | undefined, range: { minimum: number; maximum: number }): void {
  checkRange(name, value, range.minimum, range.maximum);
}

function sizeOfKey(name: string, text: string | undefined): number {
  if (text === undefined) return 0;
  const bytes = typeof text === 'string' ? Buffer.byteLength(text) : 0;
  if (bytes === 0 || bytes > KEY_BYTES_MAX) {
    const given = bytes === 0 ? describeValue(text) : `one of ${bytes}`;
    throw argumentError(`${name} must be a string of 1 to ${KEY_BYTES_MAX} bytes, not ${given}`);
  }
  return bytes;
}

function sizeOfHeaders(headers: Readonly<Record<string, string>>): number {
  let bytes = 0;
  for (const [name, value] of Object.entries(headers)) {
    if (typeof value !== 'string') {
      throw argumentError(`the header ${JSON.stringify(name)} must be a string, not ${describeValue(value)}`);
    }
    bytes += HEADER_OVERHEAD_BYTES + Buffer.byteLength(name) + Buffer.byteLength(value);
  }
  return bytes;
}

function checkSize(part: string, bytes: number, bytes_max: number): void {
  if (bytes <= bytes_max) return;
  throw new PhxQueueError('message_too_large', `${part} of a message may have ${bytes_max} bytes, but has ${bytes}`);
}

/** Checks a message before it joins a request, where an invalid one would fail the messages of other callers. */

import { describeValue } from '../../common/describe.js';
import { type FieldName, isDedupMode, RETRY_FIELDS, SENT_FIELDS, type WithAll } from '../../common/message_fields.js';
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
   * How `dedupId` applies. With `pending`, the message is a duplicate while a group has not settled the original. With
   * `replace`, it takes the place of an earlier message of that mode that no worker has received.
   * @default 'window'
   */
  readonly dedupMode?: 'window' | 'pending' | 'replace' | undefined;
  /**
   * With `replace`: the message is due at most this long after the first send of its series.
   * @default no limit
   */
  readonly maxDelayMs?: number | undefined;
  /**
   * Overrides these settings for this message. `maxAttempts` is from 1 to 1,000.
   * @default the settings of each group
   */
  readonly retry?:
    | {
        readonly maxAttempts?: number | undefined;
        readonly backoffMinMs?: number | undefined;
        readonly backoffMaxMs?: number | undefined;
      }
    | undefined;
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
  dedupMode: true,
  maxDelayMs: true,
  retry: true,
  priority: true,
  tenant: true,
};

const RETRY_NAMES: NamesOf<NonNullable<MessageOptions['retry']>> = {
  maxAttempts: true,
  backoffMinMs: true,
  backoffMaxMs: true,
};

/** A checked message. */
export interface Outgoing {
  /** The message as the HTTP API takes it. */
  readonly json: {
    readonly key: string | undefined;
    readonly dedup_id: string | undefined;
    readonly dedup_mode?: string | undefined;
    readonly tenant?: string | undefined;
  };
  readonly bytes: number;
}

/** Throws `invalid_argument` or `message_too_large`. */
export function toOutgoing({ body, body_base64, bytes }: EncodedBody, options: MessageOptions): Outgoing {
  const { key, dedupId: dedup_id, delayMs: delay_ms, deliverAt, priority } = options;
  const tenant = Number.isSafeInteger(options.tenant) ? String(options.tenant) : (options.tenant ?? undefined);
  checkInteger('priority', priority, SENT_FIELDS.priority.schema);
  const headers = options.headers && { ...options.headers };
  checkInteger('delayMs', delay_ms, SENT_FIELDS.delay_ms.schema);
  if (delay_ms !== undefined && deliverAt !== undefined) throw argumentError('set either delayMs or deliverAt');
  const deliver_at = deliverAt === undefined ? undefined : formatInstant('deliverAt', deliverAt);
  const header_bytes = headers === undefined ? 0 : sizeOfHeaders(headers);
  checkSize('the body', bytes, BODY_BYTES_MAX);
  checkSize('the headers', header_bytes, HEADERS_BYTES_MAX);
  const dedup_mode = dedupModeOf(options);
  const max_delay_ms = maxDelayOf(options, dedup_mode);
  const retry = retryOf(options);
  // biome-ignore format: the fields share a line.
  const json = {
    body, body_base64, key, headers, delay_ms, deliver_at, dedup_id, dedup_mode, max_delay_ms, priority, tenant, retry,
  };
  return {
    json: json satisfies WithAll<FieldName>,
    bytes: bytes + header_bytes + sizeOfKey('key', key) + sizeOfKey('dedupId', dedup_id) + sizeOfKey('tenant', tenant),
  };
}

/**
 * Release 0.2.0 ignored `priority` and `tenant`, so a program may pass its own values under these names. A value of
 * another type is ignored, except for a tenant beside a `dedupId`: the ids of different customers would collide. A value
 * of the right type that is out of range would be misread, and is refused. An empty tenant means none.
 */
export function tolerate(options: MessageOptions = {}): MessageOptions {
  const { priority, tenant }: { readonly priority?: unknown; readonly tenant?: unknown } = options;
  const is_own_priority = priority !== undefined && typeof priority !== 'number';
  const is_numbered = Number.isSafeInteger(tenant);
  const is_own_tenant =
    tenant === null ||
    tenant === '' ||
    is_numbered ||
    (tenant !== undefined && typeof tenant !== 'string' && options.dedupId === undefined);
  if (!is_own_priority && !is_own_tenant) return options;
  if (is_own_priority && priority !== null) {
    warnOnce('priority', `priority is ignored, because it must be a number, not ${describeValue(priority)}`);
  }
  if (is_own_tenant && !is_numbered && tenant !== null) {
    warnOnce('tenant', `tenant is ignored, because it must be a non-empty string, not ${describeValue(tenant)}`);
  }
  // A spread would lose the options that are inherited, such as the getters of a class.
  const all = Object.fromEntries(Object.keys(MESSAGE_NAMES).map((name) => [name, Reflect.get(options, name)]));
  return {
    ...all,
    priority: is_own_priority ? undefined : options.priority,
    tenant: is_numbered ? String(tenant) : is_own_tenant ? undefined : options.tenant,
  };
}

/**
 * A message's key together with its tenant, because one key under two tenants is two keys. A replacement without a key
 * is ordered by its `dedup_id`, or an earlier message that arrives late would replace it.
 */
export function scopedKeyOf({ json }: Outgoing): string | undefined {
  const { key = json.dedup_mode === 'replace' ? json.dedup_id : undefined, tenant } = json;
  return key === undefined || tenant === undefined ? key : `${tenant.length}:${tenant}${key}`;
}

function dedupModeOf({ dedupMode, dedupId }: MessageOptions): string | undefined {
  if (!isDedupMode(dedupMode)) return ignore('dedupMode', dedupMode, "must be 'window', 'pending' or 'replace'");
  if (dedupMode === 'window') return undefined;
  if (dedupId === undefined) throw argumentError(`the dedupMode '${dedupMode}' needs a dedupId`);
  return dedupMode;
}

function maxDelayOf({ maxDelayMs }: MessageOptions, dedup_mode: string | undefined): number | undefined {
  if (typeof maxDelayMs !== 'number' || dedup_mode !== 'replace') {
    return ignore('maxDelayMs', maxDelayMs, "must be a number, and needs the dedupMode 'replace'");
  }
  checkInteger('maxDelayMs', maxDelayMs, SENT_FIELDS.max_delay_ms.schema);
  return maxDelayMs;
}

function retryOf({ retry }: MessageOptions): object | undefined {
  if (retry === undefined) return undefined;
  const isSetting = ([name, value]: [string, unknown]): boolean =>
    Object.hasOwn(RETRY_NAMES, name) && (value === undefined || typeof value === 'number');
  if (typeof retry !== 'object' || retry === null || !Object.entries(retry).every(isSetting)) {
    return ignore('retry', retry, 'may have only the numbers maxAttempts, backoffMinMs and backoffMaxMs');
  }
  const { maxAttempts: max_attempts, backoffMinMs: backoff_min_ms, backoffMaxMs: backoff_max_ms } = retry;
  if ((max_attempts ?? backoff_min_ms ?? backoff_max_ms) === undefined) return undefined;
  checkInteger('retry.maxAttempts', max_attempts, RETRY_FIELDS.max_attempts);
  checkInteger('retry.backoffMinMs', backoff_min_ms, RETRY_FIELDS.backoff_min_ms);
  checkInteger('retry.backoffMaxMs', backoff_max_ms, RETRY_FIELDS.backoff_max_ms);
  return { max_attempts, backoff_min_ms, backoff_max_ms };
}

/** A program for release 0.3.0 may pass its own value under the name of a later option. */
function ignore(name: string, value: unknown, rule: string): undefined {
  if (value !== undefined && value !== null) warnOnce(name, `${name} is ignored, because it ${rule}`);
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

/**
 * The fields that a sender may set on a message, besides its body and headers. Their schemas, checks and types derive
 * from this table. The few functions that copy them by hand, for speed, fail to compile if they lack one.
 */
import { DEFAULT_PRIORITY, DELAY_MS_MAX, KEY_BYTES_MAX, PRIORITY_MAX } from './api_limits.js';

/** The definition of one field. */
interface MessageField {
  /** Its JSON schema in a request, with its limits. `maxLength` counts bytes. */
  readonly schema: { readonly type: string; readonly description: string; readonly [keyword: string]: unknown };
  /** The feature level that any other value than the default needs. */
  readonly level: 2 | 3;
  /** `sent` lasts until the message is stored, `stored` reaches workers, and `forwarded` also a dead-letter queue. */
  readonly kept: 'sent' | 'stored' | 'forwarded';
}

const TEXT = { type: 'string', minLength: 1, maxLength: KEY_BYTES_MAX } as const;

// biome-ignore format: the short properties of a field share a line.
/** The fields, by their names in JSON. */
export const SENT_FIELDS = {
  key: {
    level: 2, kept: 'forwarded',
    schema: { ...TEXT, description: 'Messages with the same key are delivered in order.' },
  },
  delay_ms: {
    level: 2, kept: 'sent',
    schema: { type: 'integer', minimum: 0, maximum: DELAY_MS_MAX, description: 'Delays the delivery.' },
  },
  deliver_at: {
    level: 2, kept: 'sent',
    schema: { type: 'string', format: 'date-time', description: 'Delays the delivery until this time.' },
  },
  dedup_id: {
    level: 2, kept: 'stored',
    schema: { ...TEXT, description: 'The queue stores one message with this id within `dedup_window_ms`.' },
  },
  priority: {
    level: 3, kept: 'forwarded',
    schema: {
      type: 'integer', minimum: 0, maximum: PRIORITY_MAX,
      description: 'A higher priority is delivered first, unless an earlier message has the same key. ' +
        `The default is ${DEFAULT_PRIORITY}.`,
    },
  },
  tenant: {
    level: 3, kept: 'forwarded',
    schema: {
      ...TEXT,
      description:
        'The customer that the message belongs to. Tenants take turns, and keys and `dedup_id`s hold within a tenant.',
    },
  },
} as const satisfies Record<string, MessageField>;

type Fields = typeof SENT_FIELDS;

/** The name of a field. */
export type FieldName = keyof Fields;

/** The names of the fields whose definitions match `Condition`. */
export type FieldsWith<Condition> = { [Name in FieldName]: Fields[Name] extends Condition ? Name : never }[FieldName];

/** The names of the fields that reach workers. */
export type StoredField = FieldsWith<{ kept: 'stored' | 'forwarded' }>;

/** The JSON value of each field. */
export type FieldValues = { [Name in FieldName]: Fields[Name]['schema']['type'] extends 'integer' ? number : string };

/** An object that has each of these properties, if only with the value undefined. */
export type WithAll<Name extends string> = Readonly<Record<Name, unknown>> & Readonly<Record<string, unknown>>;

/** The names of all fields, in the order of the table. */
export const FIELD_NAMES = Object.keys(SENT_FIELDS) as readonly FieldName[];

/** A message in a reply of the HTTP API. It has either `body` or `body_base64`. */
export interface MessageJson extends Readonly<Partial<Pick<FieldValues, StoredField>>> {
  readonly id: string;
  readonly sent_at: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly headers_base64?: Readonly<Record<string, string>>;
  readonly body?: string;
  readonly body_base64?: string;
  readonly origin?: Readonly<Record<'queue' | 'group' | 'id' | 'reason', string>> & { readonly attempts: number };
}

/** The paths and JSON forms of the HTTP API. */

import type { BinaryBody } from '../../common/encoding/binary_body.js';
import type { MessageJson as ApiMessage } from '../../common/queue_api/message_fields.js';
import { describeValue } from '../../common/text/describe.js';
import { argumentError, PhxQueueError, type Problem } from '../base/errors.js';
import type { GroupStatus, RecordedStep } from './group_status.js';

/** As milliseconds this is in 1973, and as seconds in the year 5138. */
const PLAUSIBLE_INSTANT_MS_MIN = 1e11;

/** A message in a reply. A record keeps a binary body as bytes. */
export interface MessageJson extends Omit<ApiMessage, 'body_base64'> {
  readonly body_base64?: string | BinaryBody;
}

/** A message in the reply to a receive. */
export interface ReceivedJson extends MessageJson {
  readonly receipt: string;
  readonly attempt: number;
  readonly isolate: boolean;
  readonly may_share?: boolean;
  readonly excluded?: boolean;
  readonly last_attempt?: boolean;
  readonly timeout_is_final?: boolean;
  /** Only the first attempt of a message with a deadline has it. */
  readonly start_within_ms?: number;
  /** A child shares it with the one that a replay of its parent sends instead. */
  readonly stable_id?: string;
  /** Only a message with stable keys has it. Its `inbox_id` cannot be derived from the other fields. */
  readonly work_id?: string;
  readonly inbox_id?: string;
  readonly keep_results?: boolean;
  readonly steps?: readonly StepJson[];
}

/** An entry of a message's journal. Its value is JSON text. */
export interface StepJson {
  readonly name: string;
  /** The last three kinds come only with a delivery, and are not finished steps. */
  readonly kind: RecordedStep['kind'] | 'start' | 'retry' | 'open_invoke';
  readonly value?: string;
  readonly at: string;
  /** The failed attempts of a `retry`. */
  readonly attempts?: number;
  /** Whether another step's action has called this one. */
  readonly nested?: boolean;
  /** Whether another step ran beside this one. */
  readonly concurrent?: boolean;
  /** Only a `start` has the remaining fields. */
  readonly generation?: number;
  readonly continuations?: number;
  readonly repeats?: readonly { readonly name_hash: string; readonly count: number }[];
  readonly abort_requested?: boolean;
  /** The names of the steps that have a start record. */
  readonly begun?: readonly string[];
  readonly has_undos?: boolean;
  readonly undoing?: boolean;
  /** It is absent if the workflow has not begun. */
  readonly version?: number;
  /** The other steps that have started and have no outcome, each with the version of its worker. */
  readonly started?: readonly { readonly name: string; readonly version: number }[];
  /** The names of the waits that have begun, and have not ended. */
  readonly waits?: readonly string[];
  /** The number of steps that an abort would undo. */
  readonly undos_pending?: number;
}

/** The entry of a delivery that describes its workflow as a whole, if it has one. */
export function startOf({ steps }: ReceivedJson): StepJson | undefined {
  return steps?.find(({ kind }) => kind === 'start');
}

/** The status of a message in one group. */
export interface StatusJson
  extends Pick<GroupStatus, 'group' | 'state' | 'attempts' | 'reason' | 'outcome' | 'parent' | 'children' | 'worker'> {
  readonly abort_requested?: boolean;
  readonly replaced_by?: string;
  readonly dead_children?: number;
  readonly replaced_children?: number;
  readonly undos_pending?: number;
  readonly pending_undos?: readonly string[];
  readonly undone?: number;
  readonly undone_steps?: readonly string[];
  readonly undoing?: boolean;
  readonly abort_too_late?: boolean;
  readonly version?: number;
  readonly started_at?: string;
  readonly finished_at?: string;
  readonly waiting_for?: GroupStatus['waitingFor'];
  readonly postponed?: boolean;
  readonly blocked_by?: string;
  readonly blocks_key?: boolean;
  readonly running_step?: string;
  readonly waiting_step?: string;
  readonly failed_step?: string;
  readonly awaited_signals?: readonly string[];
  readonly retries?: readonly (Readonly<Record<'name' | 'due_at' | 'error', string>> & { readonly attempts: number })[];
  readonly generation?: number;
  readonly carried?: string;
  readonly missed_signals?: number;
  readonly steps?: readonly StepJson[];
  readonly steps_omitted?: boolean;
  readonly content_hidden?: boolean;
  readonly signals?: readonly { readonly name: string; readonly at: string; readonly late?: boolean }[];
  readonly due_at?: string;
  readonly start_by?: string;
  readonly errors?: readonly { readonly attempt: number; readonly at: string; readonly reason: string }[];
  readonly errors_omitted?: boolean;
  readonly progress?: string;
  readonly result?: string;
  readonly result_base64?: string;
  readonly result_omitted?: GroupStatus['resultOmitted'];
}

/** The outcome for one message or receipt of a request. */
export interface ResultJson {
  readonly id?: string;
  readonly duplicate?: boolean;
  readonly ok?: true;
  readonly deadline?: number;
  readonly abort_requested?: boolean;
  readonly aborted?: boolean;
  readonly result_omitted?: 'too_large' | 'no_space';
  readonly error?: Problem;
}

/** Returns the path of a queue, or of something below it. */
export function pathOf(queue: string, ...rest: readonly string[]): string {
  return `/v1/queues/${[queue, ...rest].map(toSegment).join('/')}`;
}

/** URLs resolve dots, so deleting the group ".." would delete its queue. */
function toSegment(name: string): string {
  if (typeof name === 'string' && /^[\w-][\w.-]*$/.test(name)) return name;
  const rule = 'use A-Z, a-z, 0-9, ".", "_" and "-", and do not begin with a dot';
  throw argumentError(`${describeValue(name)} is not a valid name or id: ${rule}`);
}

/** Returns the results of a reply. Throws unless there are `count` of them, each with an error or the field `proof`. */
export function resultsOf(
  reply: { readonly results?: ResultJson[] } | undefined,
  count: number,
  proof: 'id' | 'ok',
): ResultJson[] {
  const isResult = (result: ResultJson | null): boolean =>
    // A duplicate of a durable source has no id.
    Boolean(result?.error === undefined ? result?.[proof] || result?.duplicate : result.error?.code);
  if (Array.isArray(reply?.results) && reply.results.length === count && reply.results.every(isResult))
    return reply.results;
  throw new PhxQueueError('bad_reply', `the reply lacks the results of ${count} messages`, { outcomeUnknown: true });
}

/** Renames the properties of an options object for the HTTP API. */
export function toSnakeCase(options: object): object {
  const rename = (name: string): string => name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
  return Object.fromEntries(Object.entries(options).map(([name, value]) => [rename(name), value]));
}

/** Converts the name of a field of the HTTP API to the SDK's. */
export function toCamelName(name: string): string {
  return name.replace(/_(.)/g, (_, letter: string) => letter.toUpperCase());
}

/** Converts a reply to the type that the caller states: names become camelCase, and instants become dates. */
export function toCamelCase<Result>(json: object): Result {
  const entries = Object.entries(json).map(([name, value]) => [
    toCamelName(name),
    name.endsWith('_at') || name === 'history_since' || name === 'held_until'
      ? new Date(value)
      : name === 'groups'
        ? value.map(toCamelCase)
        : value,
  ]);
  return Object.fromEntries(entries) as Result;
}

/** Formats the option `name` as an RFC 3339 time. */
export function formatInstant(name: string, at: Date | number): string {
  const given: unknown = at;
  // A shorter text of digits is a year to `Date`. It would also read null and a boolean as a time in 1970.
  const is_count = typeof given === 'bigint' || (typeof given === 'string' && /^\d{10,}$/.test(given));
  const date = new Date(is_count ? Number(given) : given === null || typeof given === 'boolean' ? Number.NaN : at);
  const at_ms = date.getTime();
  if (Number.isNaN(at_ms)) {
    throw argumentError(`${name} must be a valid Date, or milliseconds since 1970, not ${describeValue(at)}`);
  }
  if (at_ms > 0 && at_ms < PLAUSIBLE_INSTANT_MS_MIN) {
    throw argumentError(`${name} is ${date.toISOString()}: pass milliseconds since 1970, not seconds or a duration`);
  }
  return date.toISOString();
}

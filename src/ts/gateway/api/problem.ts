/** Errors as RFC 9457 problem documents. docs/reference/errors.md explains each code. */

import { node_http } from '../../common/net/node_http.js';
import type { Difference } from '../../common/queue_api/differences.js';
import { HANDLE_CLOSED_STATUS } from '../../common/stream/stream_records.js';
import { cutToLength } from '../../common/text/error_text.js';
import { PhxError } from '../../errors.js';
import { DedupConflictError, HOLDER_STATES, RowConflictError } from '../../protocol/queues/dedup_conflict.js';
import { QueueError, type QueueErrorReason } from '../../protocol/queues/errors.js';
import { StoreDownError } from '../../store_client/queues/connection/store_outages.js';
import { type Static, Type } from './schema.js';

const QUEUE_STATUS: Readonly<Record<QueueErrorReason, number>> = {
  invalid_argument: 400,
  invalid_receipt: 400,
  queue_not_found: 404,
  group_not_found: 404,
  message_not_found: 404,
  schedule_not_found: 404,
  move_not_found: 404,
  no_room: 409,
  queue_exists: 409,
  queue_in_use: 409,
  queue_not_empty: 409,
  queue_protected: 409,
  undos_pending: 409,
  group_pushes: 409,
  defined_in_files: 409,
  lease_lost: 409,
  message_finished: 409,
  signal_kept: 409,
  signal_conflict: 409,
  history_cut: 409,
  workflow_limit: 409,
  dedup_conflict: 409,
  sequence_settled: 409,
  not_repeatable: 409,
  source_not_found: 404,
  source_behind: 409,
  stable_keys_off: 409,
  too_many_sources: 409,
  too_many_queues: 409,
  too_many_partitions: 409,
  too_many_groups: 409,
  too_many_schedules: 409,
  upgrade_required: 409,
  message_too_large: 413,
  request_too_large: 413,
  queue_full: 429,
  dedup_table_full: 429,
  overloaded: 429,
  unauthorized: 401,
  key_not_found: 404,
  key_exists: 409,
  last_admin_key: 409,
  too_many_keys: 409,
  keys_disabled: 409,
  wrong_store: 502,
  no_catalog: 502,
  store_full: 503,
  unavailable: 503,
};

/** The HTTP status of each problem code. */
export const PROBLEM_STATUS = {
  ...QUEUE_STATUS,
  invalid_json: 400,
  invalid_request: 400,
  forbidden: 403,
  route_not_found: 404,
  not_found: 404,
  method_not_allowed: 405,
  request_timeout: 408,
  conflict: 409,
  partly_stored: 409,
  handle_closed: HANDLE_CLOSED_STATUS,
  unsupported_media_type: 415,
  headers_too_large: 431,
  rate_limited: 429,
  internal: 500,
} as const;

const RETRYABLE_STATUSES: readonly number[] = [408, 429, 503];

/** The media type of a problem document. */
export const PROBLEM_TYPE = 'application/problem+json';

/** The stable identifier of a problem. */
export type ProblemCode = keyof typeof PROBLEM_STATUS;

/** The schema of a problem document. */
export const Problem = Type.Object(
  {
    type: Type.String(),
    title: Type.String(),
    status: Type.Integer(),
    code: Type.String({ description: 'A stable identifier, such as `queue_not_found` or `lease_lost`.' }),
    detail: Type.String({ description: 'What went wrong, and what to do about it.' }),
    retryable: Type.Boolean({ description: 'Whether the same request may succeed later.' }),
    outcome_unknown: Type.Boolean({ description: 'Whether the request may have taken effect.' }),
    field: Type.Optional(Type.String({ description: 'The invalid field, such as `messages[2].key`.' })),
    minimum: Type.Optional(Type.Number({ description: 'May be set if `field` is too small: its lowest value.' })),
    maximum: Type.Optional(Type.Number({ description: 'May be set if `field` is too large: its highest value.' })),
    down_store: Type.Optional(
      Type.Integer({ description: "The store that is down. The queue's partitions in other stores still work." }),
    ),
    count: Type.Optional(
      Type.Integer({
        description: 'For an abort, purge, redrive or drop: it has changed at least this many messages.',
      }),
    ),
    message_id: Type.Optional(
      Type.String({ description: 'For `dedup_conflict`: the message that has the `dedup_id`.' }),
    ),
    message_state: Type.Optional(
      Type.String({ description: `The state of that message: ${HOLDER_STATES.join(', ')}.` }),
    ),
  },
  { title: 'Problem', description: 'An RFC 9457 problem document.' },
);

/** A problem document. */
export type Problem = Static<typeof Problem>;

/** A request that the gateway refuses before it has changed anything. */
export class ApiError extends Error {
  readonly code: ProblemCode;
  readonly field: string | undefined;

  constructor(code: ProblemCode, detail: string, field?: string) {
    super(detail);
    this.name = 'ApiError';
    this.code = code;
    this.field = field;
  }
}

/** The refusal of a number that lies outside the range of its field. */
export class OutOfRangeError extends ApiError {
  readonly limit: Pick<Problem, 'minimum' | 'maximum'>;

  constructor(field: string, side: 'minimum' | 'maximum', limit: number) {
    super('invalid_argument', `${field} must be at ${side === 'minimum' ? 'least' : 'most'} ${limit}`, field);
    // A problem in protobuf can carry only such a number.
    this.limit = Number.isSafeInteger(limit) && limit >= 0 ? { [side]: limit } : {};
  }
}

/** The refusal of a caller whose key has used up its rate. */
export class RateLimitError extends ApiError {
  /** The time until the key may make another request. */
  readonly retry_after_s: number;

  constructor(rate_per_s: number, wait_ms: number) {
    super('rate_limited', `the API key allows ${rate_per_s} requests per second: slow down`);
    this.retry_after_s = Math.ceil(wait_ms / 1_000);
  }
}

/** The refusal to confirm a queue that differs from the declared one. */
export class QueueExistsError extends ApiError {
  readonly differences: readonly Difference[];

  constructor(detail: string, differences: readonly Difference[]) {
    super('queue_exists', detail, differences[0]?.field);
    this.differences = differences;
  }
}

/** The failure of a batch of which the queue has only some messages. A repetition would store those again. */
export class PartlyStoredError extends Error {
  /** The result of each message, as in the reply to a batch. */
  readonly results: readonly object[];

  constructor(detail: string, results: readonly object[]) {
    super(detail);
    this.name = 'PartlyStoredError';
    this.results = results;
  }
}

/** The failure of an action that has already changed messages. */
export class StoppedActionError extends QueueError {
  readonly count: number;

  constructor({ reason, message, field }: QueueError, count: number) {
    super(reason, message, true, field);
    this.count = count;
  }
}

/** Returns how long a client should wait before it repeats a request that has failed with a retryable error. */
export function retryAfterS(error: unknown): number {
  return error instanceof RateLimitError ? error.retry_after_s : 1;
}

/** Makes the error for a field with an invalid value. `rule` continues a sentence that begins with the field. */
export function invalidField(field: string, rule: string): ApiError {
  return new ApiError('invalid_argument', `${field} ${rule}`, field);
}

/** Extends the path of a field, as in `messages[2].key`. A long name is cut. */
export function memberPath(path: string, name: string, is_index = false): string {
  if (is_index) return `${path}[${name}]`;
  const shown = name.length > 80 ? `${cutToLength(name, 80)}...` : name;
  return path === '' ? shown : `${path}.${shown}`;
}

/** Makes the error for a request for which the gateway has no memory now. */
export function overloaded(): ApiError {
  return new ApiError('overloaded', 'the server has too many requests in flight: try again later');
}

/** Describes a caught value. An unexpected one gives the code `internal`, and its text is not disclosed. */
export function problemOf(
  error: unknown,
): Problem & { readonly results?: readonly object[]; readonly differences?: readonly Difference[] } {
  if (error instanceof StoreDownError) {
    return { ...problem(error.reason, error.message, error.outcome_unknown), down_store: error.store_id };
  }
  if (error instanceof StoppedActionError) {
    return { ...problem(error.reason, error.message, true, error.field), count: error.count };
  }
  if (error instanceof DedupConflictError) {
    const { message_id, message_state } = error;
    return { ...problem(error.reason, error.message, false), message_id, message_state };
  }
  // Every relay sets a row aside after this status, also one that does not know the code.
  if (error instanceof RowConflictError)
    return problem(error.reason, error.message, error.outcome_unknown, error.field, 400);
  if (error instanceof QueueError) return problem(error.reason, error.message, error.outcome_unknown, error.field);
  if (error instanceof QueueExistsError) {
    return { ...problem(error.code, error.message, false, error.field), differences: error.differences };
  }
  if (error instanceof OutOfRangeError)
    return { ...problem(error.code, error.message, false, error.field), ...error.limit };
  if (error instanceof ApiError) return problem(error.code, error.message, false, error.field);
  if (error instanceof PartlyStoredError) {
    return { ...problem('partly_stored', error.message, true), results: error.results };
  }
  if (error instanceof PhxError && (error.code === 'CLOSED' || error.code === 'ABORTED')) {
    return problem('unavailable', 'the server is shutting down: try again, or use another node', true);
  }
  return problem('internal', 'the server failed unexpectedly: see its log', true);
}

function problem(
  code: ProblemCode,
  detail: string,
  outcome_unknown: boolean,
  field?: string,
  status: number = PROBLEM_STATUS[code],
): Problem {
  const retryable = RETRYABLE_STATUSES.includes(status);
  const document = {
    type: 'about:blank',
    title: node_http.STATUS_CODES[status] ?? '',
    status,
    code,
    detail,
    retryable,
    outcome_unknown,
  };
  return field === undefined ? document : { field, ...document };
}

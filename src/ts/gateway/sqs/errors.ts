/** The errors of SQS, and their relation to the errors of queues and of the gateway. */
import { cutToLength } from '../../common/text/error_text.js';
import { ApiError, type ProblemCode, problemOf } from '../api/problem.js';

/** The prefix of the older error codes. */
const OLD = 'AWS.SimpleQueueService.';

/** For each error of the API model, its HTTP status and, if it differs from the name, its code in the query protocol. */
const ERRORS = {
  QueueDoesNotExist: [400, `${OLD}NonExistentQueue`],
  QueueNameExists: [400, 'QueueAlreadyExists'],
  MessageNotInflight: [400, `${OLD}MessageNotInflight`],
  UnsupportedOperation: [400, `${OLD}UnsupportedOperation`],
  EmptyBatchRequest: [400, `${OLD}EmptyBatchRequest`],
  TooManyEntriesInBatchRequest: [400, `${OLD}TooManyEntriesInBatchRequest`],
  BatchEntryIdsNotDistinct: [400, `${OLD}BatchEntryIdsNotDistinct`],
  InvalidBatchEntryId: [400, `${OLD}InvalidBatchEntryId`],
  BatchRequestTooLong: [400, `${OLD}BatchRequestTooLong`],
  InvalidParameterValueException: [400, 'InvalidParameterValue'],
  MissingRequiredParameterException: [400, 'MissingParameter'],
  InvalidAttributeName: [400],
  InvalidAttributeValue: [400],
  InvalidMessageContents: [400],
  InvalidAction: [400],
  IncompleteSignature: [400],
  MissingAuthenticationToken: [403],
  InvalidClientTokenId: [403],
  SignatureDoesNotMatch: [403],
  AccessDenied: [403],
  OverLimit: [403],
  RequestThrottled: [403],
  ReceiptHandleIsInvalid: [404],
  ResourceNotFoundException: [404],
  InternalFailure: [500],
  ServiceUnavailable: [503],
} as const satisfies Record<string, readonly [status: number, code?: string]>;

/** The media type of the AWS JSON protocol. */
export const JSON_TYPE = 'application/x-amz-json-1.0';

/** The name of an error in the API model. */
export type ErrorName = keyof typeof ERRORS;

const NAMES: Readonly<Record<string, ErrorName>> = {
  queue_not_found: 'QueueDoesNotExist',
  queue_exists: 'QueueNameExists',
  invalid_receipt: 'ReceiptHandleIsInvalid',
  group_not_found: 'UnsupportedOperation',
  queue_in_use: 'UnsupportedOperation',
  queue_protected: 'UnsupportedOperation',
  undos_pending: 'UnsupportedOperation',
  group_pushes: 'UnsupportedOperation',
  defined_in_files: 'UnsupportedOperation',
  upgrade_required: 'UnsupportedOperation',
  too_many_queues: 'OverLimit',
  too_many_partitions: 'OverLimit',
  unauthorized: 'InvalidClientTokenId',
  forbidden: 'AccessDenied',
  internal: 'InternalFailure',
} satisfies Partial<Record<ProblemCode, ErrorName>>;

/** A refusal with an error of SQS. `code` decides how the audit log treats it. */
export class SqsError extends ApiError {
  readonly error_name: ErrorName;

  constructor(error_name: ErrorName, detail: string, code: ProblemCode = 'invalid_argument') {
    super(code, detail);
    this.error_name = error_name;
  }
}

/** An error as a client sees it. */
export interface Failure {
  readonly name: ErrorName;
  /** The code in the query protocol, which the SDKs still report. */
  readonly code: string;
  readonly status: number;
  readonly message: string;
  readonly is_sender_fault: boolean;
}

/** Describes a caught value. The SDKs retry `RequestThrottled` and every status from 500 on. */
export function failureOf(error: unknown): Failure {
  const problem = problemOf(error);
  let name = error instanceof SqsError ? error.error_name : NAMES[problem.code];
  if (problem.status === 429) name ??= 'RequestThrottled';
  name ??= problem.status >= 500 ? 'ServiceUnavailable' : 'InvalidParameterValueException';
  const [status, code = name]: readonly [number, string?] = ERRORS[name];
  return { name, code, status, message: problem.detail, is_sender_fault: status < 500 };
}

/** The body of an error's reply. */
export function failureJson({ name, message }: Pick<Failure, 'name' | 'message'>): string {
  return JSON.stringify({ __type: `com.amazonaws.sqs#${name}`, message });
}

/** Throws `InvalidParameterValue` unless the condition holds. */
export function checkParameter(condition: boolean, detail: string): asserts condition {
  if (!condition) throw new SqsError('InvalidParameterValueException', detail);
}

/** Returns the value of a parameter. Throws `MissingParameter` if it is absent or empty. */
export function required<Value>(name: string, value: Value | undefined): Value {
  if (value !== undefined && value !== '') return value;
  throw new SqsError('MissingRequiredParameterException', `the request must contain the parameter ${name}`);
}

/** Quotes the beginning of a text from a request, for an error message. */
export function quoted(text: string): string {
  return JSON.stringify(cutToLength(text, 100));
}

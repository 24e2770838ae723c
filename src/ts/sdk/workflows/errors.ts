/** The errors of steps: how a journal keeps them, and which ones no retry can fix. */
import { describeError } from '../../common/describe.js';
import { cutText, cutToLength } from '../../common/error_text.js';
import { argumentError, NonRetryableError, ORIGINAL_CLASSES, PhxQueueError } from '../errors.js';
import { ERROR_BYTES_MAX } from '../limits.js';

/** The most characters in the name or the code of a recorded error. */
const LABEL_LENGTH_MAX = 256;
/** The codes with which a server refuses valid children. */
const REFUSAL_CODES: readonly string[] = ['queue_not_found', 'group_not_found', 'forbidden'];

/** The parts of an error that a journal keeps. */
export interface ErrorSummary {
  readonly name: string;
  readonly message: string;
  readonly code?: string | number | undefined;
  /** The names of the error's classes that extend `NonRetryableError`, separated by spaces. */
  readonly type?: string | undefined;
  /** Set if the handler has got an error that is no `NonRetryableError`, as on the message's last attempt. */
  readonly retryable?: boolean | undefined;
}

/**
 * The final failure of a workflow's step. It has the `name`, `message` and `code` of the original error, which are the
 * same in every run of the handler. A handler that ends with it makes its message a dead letter at once.
 * `instanceof` also matches the original's class if that extends `NonRetryableError`.
 */
export class StepFailedError extends NonRetryableError {
  /** The name of the step that has failed. */
  readonly step: string;
  /** The code of the original error, if that was a string or a number. */
  readonly code: string | number | undefined;

  constructor(step: string, { name, message, code, type }: ErrorSummary, options?: { cause?: unknown }) {
    super(message, options);
    this.name = name;
    this.step = step;
    this.code = code;
    if (typeof type === 'string') ORIGINAL_CLASSES.set(this, type.split(' '));
  }
}

/** Stands for a recorded error that was no `NonRetryableError`. A `StepFailedError` would take the handler into another branch. */
class RecordedError extends Error {
  readonly step: string;
  readonly code: string | number | undefined;

  constructor(step: string, { name, message, code }: ErrorSummary) {
    super(message);
    this.name = name;
    this.step = step;
    this.code = code;
  }
}

/** The same for an error of this client, which a handler may recognise by its class. */
class RecordedClientError extends PhxQueueError {
  readonly step: string;

  constructor(step: string, code: string, message: string) {
    super(code, message);
    this.step = step;
  }
}

/** Returns the error that a handler gets for a recorded failure. */
export function fromRecord(step: string, summary: ErrorSummary): Error {
  const { name, code, message, retryable } = summary;
  if (retryable !== true) return new StepFailedError(step, summary);
  if (name === 'PhxQueueError' && typeof code === 'string') return new RecordedClientError(step, code, message);
  return new RecordedError(step, summary);
}

/** Whether an error has the form in which every later run gets it. */
export function hasRecordedForm(error: unknown): boolean {
  return error instanceof StepFailedError || error instanceof RecordedError || error instanceof RecordedClientError;
}

const mistakes = new WeakSet<PhxQueueError>();
const refusals = new WeakSet<PhxQueueError>();

/** Returns the parts of a thrown value that a journal keeps, cut to the server's limits. */
export function summarize(error: unknown): ErrorSummary {
  const { name, message, code }: Partial<Record<keyof ErrorSummary, unknown>> = Object(error);
  const text = typeof message === 'string' ? message : typeof error === 'string' ? error : describeError(error);
  return {
    name: typeof name === 'string' && name !== '' ? toLabel(name) : 'Error',
    message: cutText(text.toWellFormed(), ERROR_BYTES_MAX),
    code: typeof code === 'string' ? toLabel(code) : Number.isFinite(code) ? Number(code) : undefined,
    type: toLabel(subclassesOf(error).join(' ')) || undefined,
  };
}

/** Returns the error that later runs get in place of `cause`. */
export function toStepFailure(step: string, cause: unknown): StepFailedError {
  return new StepFailedError(step, summarize(cause), { cause });
}

/** Returns the error for a wrong use of a step, which every retry would repeat. */
export function mistake(message: string): PhxQueueError {
  return asMistake(argumentError(message));
}

/** Marks an error of the SDK as one that every retry would repeat, and returns it. */
export function asMistake<Thrown>(error: Thrown): Thrown {
  if (error instanceof PhxQueueError) mistakes.add(error);
  return error;
}

/** Calls a function that checks the arguments of a step, and marks its error as a mistake. */
export function checkingArguments<Value>(check: () => Value): Value {
  try {
    return check();
  } catch (error) {
    throw asMistake(error);
  }
}

/** Whether every retry would repeat this error of the SDK. */
export function isMistake(error: unknown): error is PhxQueueError {
  return error instanceof PhxQueueError && mistakes.has(error);
}

/** Marks the error of a request to store children if the server has refused those children. Returns whether it has. */
export function noteRefusal(error: PhxQueueError): boolean {
  const is_refusal = !error.outcomeUnknown && (mistakes.has(error) || REFUSAL_CODES.includes(error.code));
  if (is_refusal) refusals.add(error);
  return is_refusal;
}

/** Whether the server has refused children with this error. A later run might store them, unless the failure is recorded. */
export function isRefusal(error: unknown): error is PhxQueueError {
  return error instanceof PhxQueueError && refusals.has(error);
}

/** Whether a server has refused a request because its feature level is too low, or its release lacks a route or field. */
export function isTooOld({ code, message, field }: PhxQueueError): boolean {
  if (code === 'upgrade_required' || code === 'route_not_found') return true;
  if (code === 'invalid_request') return message.includes('knows no field');
  return code === 'invalid_argument' && (field === 'for' || message.includes('is not a known'));
}

/** Says what to do about a request that an older server has refused as malformed. */
export function toUpgradeError(cause: PhxQueueError, what: string, level: 5 | 6 = 5): PhxQueueError {
  if (cause.code === 'upgrade_required') return cause;
  const problem = `${what} needs release 0.${level}.0 and feature level ${level} on the server: upgrade it`;
  return new PhxQueueError('upgrade_required', problem, { status: cause.status, cause });
}

/** Awaits a reply, and says what to do if an older server has refused `field`, which carries `what`. */
export function namingUpgrade<Reply>(
  what: string,
  field: string,
  reply: Promise<Reply>,
  level?: 5 | 6,
): Promise<Reply> {
  return reply.catch((error: unknown) => {
    throw error instanceof PhxQueueError && error.field === field && isTooOld(error)
      ? toUpgradeError(error, what, level)
      : error;
  });
}

function subclassesOf(error: unknown): readonly string[] {
  if (!(error instanceof NonRetryableError)) return [];
  const names = [...(ORIGINAL_CLASSES.get(error) ?? [])];
  for (let kind = error.constructor; kind.prototype instanceof NonRetryableError; kind = Object.getPrototypeOf(kind)) {
    if (kind !== StepFailedError && kind.name !== '') names.push(kind.name);
  }
  return names;
}

function toLabel(text: string): string {
  return cutToLength(text.toWellFormed(), LABEL_LENGTH_MAX);
}

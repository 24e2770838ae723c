/** `step.run`: the attempts of one action, and the record of its value. */

import { stepKey } from '../../common/queue_api/identity.js';
import { RETRY_FIELDS } from '../../common/queue_api/message_fields.js';
import { BACKOFF_MAX_MS_WITH_OWN_ATTEMPTS, NEW_QUEUE_DEFAULTS } from '../../common/queue_api/new_queue_defaults.js';
import { describeType } from '../../common/text/describe.js';
import { errorMessage } from '../../errors.js';
import { isChangedValue, isNonRetryable, NonRetryableError } from '../base/errors.js';
import { checkRange, DELAY_MS_MAX, STEP_VALUE_BYTES_MAX } from '../base/limits.js';
import { OptionReader, optionError, readTimeout } from '../base/options.js';
import { type Action, type Call, outerOf } from './call.js';
import {
  asExhausted,
  asMistake,
  checkingArguments,
  isAbortError,
  isMistake,
  mistake,
  StepFailedError,
  summarize,
  toStepFailure,
  withoutDetails,
} from './errors.js';
import type { Execution } from './execution.js';
import type { EntryJson } from './journal.js';
import type { WriteReply } from './journal_writer.js';
import type { RunOptions, StepContext, StepRetry } from './run_options.js';
import { encodeValue } from './values.js';

/** What a step needs of the run that schedules it. */
export type StepHost = Pick<
  Execution,
  | 'source'
  | 'journal'
  | 'actions'
  | 'attempt'
  | 'begin'
  | 'record'
  | 'startIndexOf'
  | 'checkMayWait'
  | 'backOff'
  | 'checkLease'
  | 'isStop'
  | 'freeNamesOf'
>;

/** The fields of the request that records a step's value. */
export interface StepRecord {
  readonly name: string;
  readonly value: string | undefined;
  readonly start_index: number | undefined;
}

type Retry = Readonly<Record<keyof StepRetry, number>>;

const RUN_OPTIONS = new OptionReader<RunOptions<never>>('step.run', {
  retry: 'record',
  timeoutMs: 'number',
  undo: 'function',
  final: 'boolean',
});
const RETRY_OPTIONS = new OptionReader<StepRetry>('retry', {
  maxAttempts: 'number',
  backoffMinMs: 'number',
  backoffMaxMs: 'number',
});
/** These are also the defaults of a queue. */
const RETRY_DEFAULTS: Retry = {
  maxAttempts: NEW_QUEUE_DEFAULTS.max_attempts,
  backoffMinMs: 1_000,
  backoffMaxMs: NEW_QUEUE_DEFAULTS.backoff_max_ms,
};
const NO_OPTIONS = { retry: undefined, timeout_ms: Number.POSITIVE_INFINITY };

/**
 * Calls the function of a step until it succeeds or fails for the handler, and records its value. `defer` may take over
 * that record, and then returns the reply.
 */
export async function runStep(
  host: StepHost,
  call: Call,
  work: (context: StepContext) => unknown,
  options: RunOptions<never> | undefined,
  defer?: (record: StepRecord) => WriteReply | undefined,
): Promise<EntryJson> {
  const { name } = call;
  if (typeof work !== 'function') throw mistake(`step.run needs a function, not ${describeType(work)}`);
  const { retry, timeout_ms } = options === undefined ? NO_OPTIONS : checkingArguments(() => readOptions(options));
  call.failed_attempts = host.journal.failedAttempts(name);
  call.takes_context = work.length > 0;
  const final_error = host.journal.finalErrorOf(name);
  if (final_error !== undefined) throw new StepFailedError(name, final_error);
  const attempt = (action: Action, number: number): Promise<unknown> =>
    host.actions.run(action, () => work(newContext(host, action, number)), timeout_ms);
  const returned = await (retry === undefined
    ? host.begin(call, (action) => attempt(action, host.attempt))
    : withRetries(host, call, retry, attempt));
  let text: string | undefined;
  try {
    text = encodeValue(`step "${name}"`, returned, STEP_VALUE_BYTES_MAX);
  } catch (error) {
    if (isChangedValue(error)) throw asMistake(error);
    // Each retry would repeat the action's effect, and then fail in the same way.
    const failure = asExhausted(new NonRetryableError(errorMessage(error)));
    throw retry === undefined ? failure : toStepFailure(name, failure);
  }
  const fields = { name, value: text, start_index: host.startIndexOf(call) };
  const { value, index } = defer?.(fields) ?? (await host.record(call, 'steps', { outer: outerOf(call), ...fields }));
  return { name, kind: 'run', value, index };
}

async function withRetries(
  host: StepHost,
  call: Call,
  retry: Retry,
  attempt: (action: Action, number: number) => Promise<unknown>,
): Promise<unknown> {
  const { name } = call;
  host.checkMayWait(call, 'have the option retry');
  call.has_retry = true;
  const failures = call.failed_attempts;
  // Only the server knows how much of an earlier run's backoff is left, and it is asked once no action runs.
  if (failures > 0) await host.backOff(call, failures, backoffMs(retry, failures));
  for (let number = failures + 1; ; number += 1) {
    const run = (action: Action) =>
      attempt(action, number).then(
        (value) => ({ value }),
        (error: unknown) => ({ error, action }),
      );
    const outcome = await host.begin(call, run);
    if ('value' in outcome) return outcome.value;
    const { error, action } = outcome;
    host.checkLease();
    if (isMistake(error) || isAbortError(error) || host.isStop(error)) throw error;
    if (isNonRetryable(error)) throw toStepFailure(name, error);
    if (number >= retry.maxAttempts) throw asExhausted(toStepFailure(name, error));
    const delay_ms = backoffMs(retry, number);
    const fields = { name, attempt: number, delay_ms, start_index: host.startIndexOf(call) };
    const summary = withoutDetails(summarize(error));
    // biome-ignore lint/suspicious/noThenProperty: this is a field of the route, and no function
    await host.record(call, 'step-failures', { then: 'retry', error: summary, ...fields });
    call.failed_attempts = number;
    await host.freeNamesOf(action);
    await host.backOff(call, number, delay_ms);
  }
}

function readOptions(options: RunOptions<never>): { retry: Retry | undefined; timeout_ms: number } {
  const read = RUN_OPTIONS.read(options);
  const timeout_ms = readTimeout('timeoutMs', read.timeoutMs, Number.POSITIVE_INFINITY);
  if (read.final !== undefined && typeof read.final !== 'boolean')
    throw optionError('final', read.final, 'true or false');
  if (read.retry === undefined) return { retry: undefined, timeout_ms };
  const given = RETRY_OPTIONS.read(read.retry);
  const usual_ms = given.maxAttempts === undefined ? RETRY_DEFAULTS.backoffMaxMs : BACKOFF_MAX_MS_WITH_OWN_ATTEMPTS;
  const backoffMaxMs = Math.max(usual_ms, given.backoffMinMs ?? 0);
  const retry = { ...RETRY_DEFAULTS, backoffMaxMs, ...given } as Retry;
  checkRange('retry.maxAttempts', retry.maxAttempts, 1, RETRY_FIELDS.max_attempts.maximum);
  checkRange('retry.backoffMinMs', retry.backoffMinMs, 0, DELAY_MS_MAX);
  checkRange('retry.backoffMaxMs', retry.backoffMaxMs, 0, DELAY_MS_MAX);
  return { retry, timeout_ms };
}

function backoffMs({ backoffMinMs, backoffMaxMs }: Retry, failures: number): number {
  return Math.min(backoffMaxMs, Math.round(backoffMinMs * 2 ** (failures - 1) * (1 + Math.random() / 2)));
}

function newContext({ source, journal }: StepHost, action: Action, attempt: number): StepContext {
  const { name } = action.call;
  return {
    get idempotencyKey() {
      // A function such as `(...args) => charge(...args)` declares no parameter.
      void action.call.recordStart?.();
      return stepKey(source.work_id, source.group, name, journal.versionOf(name));
    },
    attempt,
    get signal() {
      return action.signal;
    },
  };
}

/** Finds the wrong uses of steps, such as a name that is used twice or a wait that lacks its `await`. */

import { errorMessage } from '../../errors.js';
import { argumentError, type PhxQueueError } from '../base/errors.js';
import type { Lease } from '../leases/lease.js';
import type { Problem } from '../leases/workflow_run.js';
import type { Call } from './call.js';
import { checkingArguments, isMistake, mistake } from './errors.js';
import { type FailureLog, isFinal, isKept } from './failure_log.js';
import type { Entry, Journal } from './journal.js';
import type { StepSource } from './source.js';
import type { Stop } from './stop.js';
import { checkName } from './values.js';

/** The kinds of entries that stand for a value. A worker of a later release may record others. */
const VALUE_KINDS: readonly string[] = ['run', 'spawn', 'sleep', 'signal', 'any_signal', 'join', 'invoke'];

/** How a handler has ended without an error, in the words of a message. */
type End = 'returned' | 'called continueAsNew';

/** Checks the calls of one run. */
export class CallRules {
  readonly #source: StepSource;
  readonly #lease: Lease;
  readonly #failures: FailureLog;
  readonly #names = new Map<string, Call>();
  /** The calls that have been given the failure of another one. */
  readonly #refused = new Set<Call>();
  /** Set once the handler has passed a wait without awaiting it. No further step starts. */
  #missing_await: PhxQueueError | undefined;
  /** A wait that was in progress when the handler ended, or that began afterwards. */
  #skipped_wait: Call | undefined;
  /** Set once the ack is allowed. A later wait cannot fail the attempt, so it is only reported. */
  #has_succeeded = false;
  /** Reports that the handler has continued after its suspension. */
  #reportLate: ((call: Call | undefined, cause?: unknown) => void) | undefined;
  /** The number of failures that `checkUnrecordedFailure` has looked at. */
  #checked_failures = 0;

  constructor(source: StepSource, lease: Lease, failures: FailureLog) {
    this.#source = source;
    this.#lease = lease;
    this.#failures = failures;
  }

  /** Whether a call has taken this name. */
  has(name: string): boolean {
    return this.#names.has(name);
  }

  /** Takes the name of a call, and returns its entry if the journal has one. Throws for a wrong call. */
  register(call: Call, journal: Journal): Entry | undefined {
    const { name, kind, parent } = call;
    if (parent?.timeout !== undefined) throw parent.timeout;
    if (this.#lease.handler.fatal_error !== undefined) throw this.#lease.handler.fatal_error;
    checkingArguments(() => checkName(kind === 'signal' ? kind : 'step', name));
    if (kind === 'spawn' && parent !== undefined) throw mistake(`step "${name}" cannot spawn inside another step`);
    if (kind !== 'run' && kind !== 'spawn') this.checkPlace(call, kind === 'continue' ? 'end the run' : 'wait');
    // The step would stay recorded after a rollback, or be skipped by a run that finds the claim committed.
    if ((parent ?? this.#lease.handler).has_claim) {
      throw mistake(`step "${name}" cannot follow inbox.claim: give its transaction a step.run of its own`);
    }
    this.reportIfLate(call);
    if (kind === 'continue') return undefined;
    const earlier = this.#names.get(name);
    if (earlier !== undefined) throw this.#secondUseError(call, earlier);
    this.#names.set(name, call);
    for (let action = parent; action !== undefined; action = action.call.parent) action.nested_calls.push(call);
    const entry = journal.get(name);
    if (entry === undefined || entry.kind === kind || entry.kind === 'failure') return entry;
    const problem = `step "${name}" is recorded as a ${entry.kind}`;
    if (VALUE_KINDS.includes(entry.kind)) throw mistake(`${problem}: rename the ${kind}`);
    throw argumentError(`${problem}, which this client does not know: upgrade it`);
  }

  /** Lets later calls use the names of these again. */
  free(calls: readonly Call[]): void {
    for (const { name } of calls) this.#names.delete(name);
  }

  /** Throws if a suspension at this call would leave something unfinished. */
  checkPlace({ name, parent }: Call, purpose: string): void {
    const place = parent === undefined ? this.#lease.handler.cannot_wait_in : 'another step';
    if (place !== undefined) throw mistake(`step "${name}" cannot ${purpose} inside ${place}`);
  }

  /** Throws if a wait begins during another one that the handler still needs. */
  checkWait({ name }: Call, earlier: Call | undefined): void {
    if (earlier === undefined || this.isInterrupted(earlier)) return;
    const problem = `a handler waits for one thing at a time, but "${name}" began during "${earlier.name}"`;
    throw mistake(`${problem}: await each wait, and limit it with timeoutMs`);
  }

  /** A payment must not pass the wait for its approval because that lacks its `await`. */
  noteActionBeside({ name, promise }: Call): void {
    if (!promise.is_awaited)
      this.#missing_await ??= mistake(`step "${name}" lacks its await: await it before the next step`);
  }

  /** Throws if the handler has passed a wait without awaiting it, or has met an error that it may not catch. */
  checkMayProceed(): void {
    const error = this.#lease.handler.fatal_error ?? this.#missing_await;
    if (error !== undefined) throw error;
  }

  /**
   * Returns whether a call has failed because it is invalid. Its message then becomes a dead letter even if the
   * handler catches the error, because the handler would skip the step, or compensate for one that has succeeded.
   */
  noteIfInvalid(error: unknown): boolean {
    if (!isMistake(error) || isFinal(error, false)) return false;
    this.#lease.handler.fatal_error ??= error;
    return true;
  }

  /**
   * Returns the error for a wait whose suspension could hide a failure for ever, because the signal or the children may
   * depend on the failed step. A handler that has caught the error looks like one that is still in a `finally` block.
   */
  findFailureBeside(wait: Call): Problem | undefined {
    const unawaited = this.#failures.unawaited().find((each) => !isKept(each));
    const failure = unawaited ?? this.#failures.since(wait.earlier_failures).find(({ is_final }) => !is_final);
    if (failure === undefined) return undefined;
    if (failure === unawaited || isMistake(failure.error)) return failure;
    const { call, error } = failure;
    const problem = `step "${wait.name}" cannot wait beside the failed step "${call.name}" (${errorMessage(error)})`;
    return { error: argumentError(`${problem}: give that step the option retry, or catch errors inside it`, error) };
  }

  /** Notes that a call gets the error of another one. */
  noteRefused(call: Call): void {
    this.#refused.add(call);
  }

  /** Whether the error of a call is that of another one, so that it must not be recorded. */
  isRefused(call: Call): boolean {
    return this.#refused.has(call);
  }

  /** Stops the run if the handler continues after a failure that a later run may not see. */
  checkUnrecordedFailure(next: Call, stop: Stop): void {
    if (next.parent !== undefined || this.#checked_failures >= this.#failures.count) return;
    const failure = this.#failures
      .since(this.#checked_failures)
      .find(({ call, error, is_final }) => !is_final && call.promise.is_awaited && !isMistake(error));
    this.#checked_failures = failure === undefined ? this.#failures.count : Number.POSITIVE_INFINITY;
    if (failure === undefined || this.#lease.abort_reason !== undefined || !this.#lease.may_ack) return;
    const { call, error } = failure;
    const problem = `step "${next.name}" cannot follow the temporary failure of step "${call.name}" (${errorMessage(error)})`;
    const remedy = 'give that step the option retry, or catch the error inside it';
    throw stop.fail(argumentError(`${problem}, because a later run would try that again: ${remedy}`, error));
  }

  /** Notes a wait that the handler has not waited for, because it has ended. */
  noteSkipped(wait: Call): void {
    if (this.isInterrupted(wait)) return;
    this.#skipped_wait = wait;
    if (this.#has_succeeded) this.#source.onFailure?.(skippedWaitError(wait, 'returned'));
  }

  /** Returns the error of a handler that has ended before one of its waits. It may leave a child that has lost a race. */
  findSkipped(pending: readonly Call[], end: End): Problem | undefined {
    const wait = this.#skipped_wait ?? pending.find(({ kind, promise }) => kind === 'invoke' && !promise.is_awaited);
    return wait && { error: this.#missing_await ?? skippedWaitError(wait, end) };
  }

  /** Notes that the handler's return leads to an ack. */
  noteSuccess(): void {
    this.#has_succeeded = true;
  }

  /** Reports it once if the handler ends or calls a step after the suspension at this call. */
  noteSuspension({ name }: Call): void {
    this.#reportLate = (call, cause) => {
      this.#reportLate = undefined;
      const event = call === undefined ? 'the handler has continued' : `the handler has called step "${call.name}"`;
      const remedy =
        call === undefined
          ? 'await the wait, and do not race it'
          : 'only steps delay a wait, so put the I/O beside it into a step, and do not race the wait';
      this.#source.onFailure?.(argumentError(`${event} while its message waits at step "${name}": ${remedy}`, cause));
    };
    const report = (cause?: unknown): void => this.#reportLate?.(undefined, cause);
    Promise.resolve(this.#lease.handler.promise).then(() => report(), report);
  }

  /** Reports a call that has come too late to prevent a suspension. */
  reportIfLate(call: Call): void {
    this.#reportLate?.(call);
  }

  /** A final failure beside a wait, as in `Promise.all`, may have taken the handler to a `catch` block. */
  isInterrupted({ promise, earlier_failures }: Call): boolean {
    return promise.is_awaited && this.#failures.since(earlier_failures).some(({ is_final }) => is_final);
  }

  /** A handler that calls a failed step again needs no second call once a retry of its message has succeeded. */
  #secondUseError(call: Call, earlier: Call): PhxQueueError {
    const problem = `the handler has used the step name "${call.name}" twice`;
    const may_pass = this.#failures
      .since(earlier.earlier_failures)
      .some((each) => each.call === earlier && !each.is_final);
    if (!may_pass) return mistake(`${problem}: in a loop, add the index to the name`);
    this.noteRefused(call);
    return argumentError(`${problem}: to try a step again, give it the option retry`);
  }
}

function skippedWaitError({ name }: Call, end: End): PhxQueueError {
  const remedy = 'await it, and limit it with timeoutMs instead of a race';
  return mistake(`the handler has ${end} before its wait "${name}" ended: ${remedy}`);
}

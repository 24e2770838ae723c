/** An abort that a workflow gets as the failure of a step. */
import type { Lease } from '../leases/lease.js';
import type { Call } from './call.js';
import { StepFailedError } from './errors.js';

const ABORT = { name: 'PhxQueueError', message: 'an abort of the message was requested', code: 'abort_requested' };

/** The error with which an abort fails a step. */
export function abortFailure(step: string): StepFailedError {
  return new StepFailedError(step, ABORT);
}

/** Whether an error is a thrown abort, or the reason of a signal that an abort has fired. */
export function isAbortError(error: unknown): boolean {
  const { name, code, cause }: { name?: unknown; code?: unknown; cause?: unknown } = Object(error);
  // Node's own calls wrap the reason of a signal.
  return code === ABORT.code || (name === 'AbortError' && Object(cause).code === ABORT.code);
}

/**
 * Throws each abort of a message into the calls that the handler has made before it learns of that abort. It does so only
 * once no action runs, because the calls that followed a running action could not be told from those of the clean-up.
 */
export class Abort {
  /** Whether this run gets aborts as failures. Otherwise only `message.signal` fires. */
  readonly is_enabled: boolean;
  readonly #lease: Lease;
  /** The server keeps reporting a thrown abort until its failure is recorded. */
  #state: 'none' | 'reported' | 'thrown';
  /** The number of the first failure with the abort's error. It is Infinity until the handler has got that. */
  #first_failure = -1;
  /** The calls that the abort has stopped, and has yet to fail. */
  readonly #deferred: Call[] = [];

  /** `is_pending` says that the delivery has come with an abort, which an earlier worker has asked to get. */
  constructor(lease: Lease, throws_abort: boolean, is_pending: boolean) {
    this.#lease = lease;
    this.#state = is_pending ? 'reported' : 'none';
    this.is_enabled = throws_abort || is_pending;
  }

  /** Whether the next unrecorded call must fail. */
  get is_due(): boolean {
    return this.#state === 'reported' || (this.is_enabled && this.#lease.abort_request !== undefined);
  }

  /** Whether a call has failed with an abort in this run. */
  get was_thrown(): boolean {
    return this.#first_failure >= 0;
  }

  /** Whether `takeDeferred` has any calls to return. */
  get has_deferred_calls(): boolean {
    return this.#deferred.length > 0;
  }

  /** Keeps a call whose action the abort has ended, or has kept from starting. */
  defer(call: Call): void {
    this.#deferred.push(call);
  }

  /** Returns the calls of `defer`, and forgets them. */
  takeDeferred(): Call[] {
    return this.#deferred.splice(0);
  }

  /** Whether a call must fail together with the one that has taken the abort. Any later call belongs to the clean-up. */
  covers({ is_abortable, parent, earlier_failures }: Call): boolean {
    return is_abortable && parent === undefined && earlier_failures <= this.#first_failure;
  }

  /** Notes that the handler gets the abort's error, as the failure with this number. */
  noteDelivered(number: number): void {
    this.#first_failure = Math.min(this.#first_failure, number);
  }

  /** The same for a recorded abort. An earlier run may have ended before it had recorded all the calls that this covers. */
  noteReplayed(number: number): void {
    if (this.is_enabled && !this.was_thrown) this.#first_failure = number;
  }

  /** Takes the server's word that an abort is still to be thrown. */
  noteReported(): void {
    if (this.#state === 'thrown') return;
    if (this.#lease.handler.takeAbort === undefined) this.#state = 'reported';
    this.#lease.notify('abort_requested');
  }

  /** Notes that the journal has the failure. */
  noteRecorded(): void {
    this.#state = 'none';
  }

  /** Returns the error with which a step fails. Later steps run as if there had been no abort. */
  takeFor(step: string): StepFailedError {
    if (this.is_due) this.#first_failure = Number.POSITIVE_INFINITY;
    this.#state = 'thrown';
    this.#lease.forgetAbortRequest();
    return abortFailure(step);
  }
}

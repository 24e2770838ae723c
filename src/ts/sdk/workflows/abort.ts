/** An abort that a workflow gets as the failure of a step. */
import type { Lease } from '../working/lease.js';
import { StepFailedError } from './errors.js';

const ABORT = { name: 'PhxQueueError', message: 'an abort of the message was requested', code: 'abort_requested' };

/** Whether an error is a thrown abort, or the reason of a signal that an abort has fired. */
export function isAbortError(error: unknown): boolean {
  const { name, code, cause }: { name?: unknown; code?: unknown; cause?: unknown } = Object(error);
  // Node's own calls wrap the reason of a signal.
  return code === ABORT.code || (name === 'AbortError' && Object(cause).code === ABORT.code);
}

/** Throws each abort of a message once. */
export class Abort {
  /** Whether this run gets aborts as failures. Otherwise only `message.signal` fires. */
  readonly is_enabled: boolean;
  readonly #lease: Lease;
  /** The server keeps reporting a thrown abort until its failure is recorded. */
  #state: 'none' | 'reported' | 'thrown';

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

  /** Takes the server's word that an abort is still to be thrown. */
  noteReported(): void {
    if (this.#state === 'thrown') return;
    this.#state = 'reported';
    this.#lease.notify('abort_requested');
  }

  /** Notes that the journal has the failure. */
  noteRecorded(): void {
    this.#state = 'none';
  }

  /** Returns the error with which a step fails. Later steps run as if there had been no abort. */
  takeFor(step: string): StepFailedError {
    this.#state = 'thrown';
    this.#lease.forgetAbortRequest();
    return new StepFailedError(step, ABORT);
  }
}

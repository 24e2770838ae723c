/** The end of a run before its handler has ended: a suspension, a hand-over, a postponement, a failure or `continueAsNew`. */
import { PhxQueueError } from '../base/errors.js';
import type { Lease } from '../leases/lease.js';
import type { Call } from './call.js';
import type { StepSource } from './source.js';

/** A message that is postponed for lack of space waits one to three times this long. */
const FULL_DELAY_MS = 1_000;

/** Knows why no further action starts, and how the lease ends once the running ones have finished. The first reason wins. */
export class Stop {
  /** Calls that meet the stop throw this. In a worker, their promises then never settle. */
  error: PhxQueueError | undefined;
  /** Whether the attempt fails with `error`. */
  is_failure = false;
  readonly #source: StepSource;
  readonly #lease: Lease;
  readonly #recordFailures: () => Promise<void> | undefined;
  #endLease: (() => Promise<void>) | undefined;

  /** `recordFailures` precedes a release, so that the next run does not try a finally failed step again. */
  constructor(source: StepSource, lease: Lease, recordFailures: () => Promise<void> | undefined) {
    this.#recordFailures = recordFailures;
    this.#source = source;
    this.#lease = lease;
  }

  /** Stops the run, and returns the error. `endLease` is absent if something else ends the lease. */
  begin(reason: string, endLease?: () => Promise<void>): PhxQueueError {
    if (this.error === undefined) this.#endLease = endLease;
    this.error ??= new PhxQueueError('suspended', reason);
    return this.error;
  }

  /** Stops the run, so that another worker can continue at once. */
  handOver(): PhxQueueError {
    return this.begin('the worker hands the message over', () => this.#release());
  }

  /** Stops the run of a workflow that an abort makes undo its steps. The undos then end the lease. */
  atAbort(): PhxQueueError {
    return this.begin('the workflow is aborted, so its steps are undone');
  }

  /** Stops the run, so that it continues when the server may have space. `refusal` is the server's error. */
  postpone(refusal?: PhxQueueError): PhxQueueError {
    const { session, queue, id } = this.#source;
    return this.begin(`the message is postponed: ${refusal?.message ?? 'the server has no space'}`, () => {
      if (refusal !== undefined) session.logger.warn({ queue, id, error: refusal.message }, 'no space for a step');
      return this.#release({ delay_ms: Math.round(FULL_DELAY_MS * (1 + 2 * Math.random())) });
    });
  }

  /** Stops the run, so that the attempt fails with an error for which the handler must not compensate. */
  fail(error: PhxQueueError): PhxQueueError {
    this.is_failure ||= this.error === undefined;
    this.error ??= error;
    return this.error;
  }

  /**
   * Takes a call that has failed after its worker has lost or given up the lease. Returns true if the run stops there, so
   * that no `catch` compensates for a success. A call that could not suspend the message must reject instead, because its
   * caller may release a connection in a `finally`.
   */
  atLoss(call: Call, loss: PhxQueueError, has_handler_thrown: boolean): boolean {
    const lease = this.#lease;
    if (!lease.is_kept) return false;
    const may_suspend = (call.kind !== 'run' || call.has_retry) && lease.handler.cannot_wait_in === undefined;
    if (!has_handler_thrown) this.ruleOutAckIfLost(may_suspend ? 'release' : 'nack');
    if (!may_suspend || call.parent !== undefined) return false;
    this.fail(loss);
    return true;
  }

  /** The server may still accept an ack, so the end of a lost lease must not depend on what the handler does next. */
  ruleOutAckIfLost(instead: 'release' | 'nack'): void {
    const { abort_reason: loss, is_kept, settlement, may_ack } = this.#lease;
    if (loss?.code !== 'lease_lost' || !is_kept || settlement !== undefined || !may_ack) return;
    this.#lease.noteFailure(instead, instead === 'nack' ? { reason: String(loss) } : undefined);
    this.#source.onFailure?.(loss);
  }

  /** Whether the stop has yet to end the lease. */
  get must_end_lease(): boolean {
    return this.#endLease !== undefined;
  }

  /** Ends the lease, if that has yet to be done. */
  endLease(): Promise<void> | undefined {
    const endLease = this.#endLease;
    this.#endLease = undefined;
    return endLease?.();
  }

  /** A release counts no attempt. A worker repeats and reports a failed one, and otherwise the lease expires. */
  async #release(fields?: object): Promise<void> {
    await this.#recordFailures()?.catch(() => undefined);
    await this.#lease.finish('release', fields).catch(() => undefined);
  }
}

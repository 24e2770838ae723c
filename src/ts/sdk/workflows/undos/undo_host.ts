/** Lets `runStep` run undos. They run one at a time and nothing awaits them, so they need no scheduler. */
import { isFull, PhxQueueError } from '../../base/errors.js';
import type { Lease } from '../../leases/lease.js';
import type { Actions } from '../actions.js';
import type { Action, Call } from '../call.js';
import type { Execution } from '../execution.js';
import type { Journal } from '../journal.js';
import type { Route, WriteReply } from '../journal_writer.js';
import type { StepHost } from '../run_step.js';
import type { StepSource } from '../source.js';
import { Stop } from '../stop.js';
import type { Retry } from './collector.js';

/** Once the lease has ended without a failure, each method throws an error for which `isStop` is true. */
export class UndoHost implements StepHost {
  readonly source: StepSource;
  readonly journal: Journal;
  readonly actions: Actions;
  readonly #execution: Execution;
  readonly #lease: Lease;
  /** The handler's own run has stopped already, for another reason. */
  readonly #stop: Stop;

  constructor(execution: Execution, lease: Lease) {
    this.source = execution.source;
    this.journal = execution.journal;
    this.actions = execution.actions;
    this.#execution = execution;
    this.#lease = lease;
    this.#stop = new Stop(execution.source, lease, () => undefined);
  }

  get attempt(): number {
    return this.#execution.attempt;
  }

  /** Starts an attempt, even in a full journal. A worker that is short of time gives the message back instead. */
  async begin<Value>(call: Call, work: (action: Action) => Promise<Value>): Promise<Value> {
    const { worker } = this.source;
    this.checkLease();
    // Other workflows that wait for space are no reason to stop: the server admits an undo, and its end frees space.
    if (worker?.is_handing_over || this.#execution.writer.has_lost_slot) await this.#endWith(this.#stop.handOver());
    return work(this.actions.create(call));
  }

  record(_call: Call, route: Route, fields: object): Promise<WriteReply> {
    return this.#execution.writer.write(route, fields);
  }

  /** Makes a request with which the server may end the lease. */
  async leave(route: Route, fields: object): Promise<WriteReply> {
    this.checkLease();
    this.#lease.setSuspending(true);
    try {
      const reply = await this.#execution.writer.write(route, fields);
      if (reply.suspended !== true) return reply;
      this.#lease.noteSuspended();
      throw this.#stop.begin('the server has ended the lease');
    } catch (error) {
      if (error instanceof PhxQueueError && isFull(error)) await this.#endWith(this.#stop.postpone(error));
      throw error;
    } finally {
      this.#lease.setSuspending(false);
    }
  }

  async backOff({ name }: Call, attempt: number): Promise<void> {
    const { due } = await this.leave('suspend', { pending: [{ name, attempt }] });
    // The server lets a backoff outlast an abort only under a lease that began after that abort.
    if (!due?.length) await this.#endWith(this.#stop.handOver());
  }

  /** Gives the message back as its handler has asked. */
  giveBack({ action, fields }: Retry): Promise<never> {
    const settle = () => this.#lease.finish(action, fields).catch(() => undefined);
    return this.#endWith(this.#stop.begin('the handler has given the message back', settle));
  }

  checkLease(): void {
    this.#execution.checkLease();
  }

  isStop(error: unknown): error is PhxQueueError {
    return error !== undefined && error === this.#stop.error;
  }

  // An undo has no steps beside it or inside it.

  startIndexOf(): undefined {}

  checkMayWait(): void {}

  async freeNamesOf(): Promise<void> {}

  async #endWith(error: PhxQueueError): Promise<never> {
    await this.#stop.endLease();
    throw error;
  }
}

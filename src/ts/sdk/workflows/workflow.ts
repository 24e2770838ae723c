/**
 * The workflow of one delivery, as `message.step` and the worker see it. It passes the handler's calls to an `Execution`,
 * and adds what lies above single steps: undos, the version, and the check of changed steps.
 */
import type { Lease, Settlement } from '../leases/lease.js';
import type { Problem, Undone, WorkflowRun } from '../leases/workflow_run.js';
import type { Actions } from './actions.js';
import type { Call, CallKind } from './call.js';
import { findCaughtAbort } from './caught_aborts.js';
import { ChangedSteps } from './changed_steps.js';
import { mistake } from './errors.js';
import { Execution, type ExecutionHooks, type Perform } from './execution.js';
import type { Journal } from './journal.js';
import { PlainStarts } from './plain_starts.js';
import type { StepSource } from './source.js';
import { Collector } from './undos/collector.js';
import { type Declaration, isUndoName } from './undos/declaration.js';
import { isRefusal } from './undos/refusals.js';
import { StartRecords } from './undos/start_records.js';
import { findDueUndos, missingUndoError, UndoRun } from './undos/undo_run.js';
import { Version } from './version.js';

/** Runs a handler forward, until the workflow is to be undone. From then on, it only collects the handler's undos. */
export class Workflow implements WorkflowRun, ExecutionHooks {
  readonly execution: Execution;
  readonly version: Version;
  readonly starts: StartRecords;
  readonly #lease: Lease;
  readonly #collector: Collector;
  readonly #changed: ChangedSteps | undefined;
  readonly #plain_starts: PlainStarts;
  /** Whether the delivery has come only for its undos. */
  readonly #is_undo_delivery: boolean;
  /** Set once no unrecorded call of the handler may start or settle. */
  #is_undoing: boolean;

  constructor(source: StepSource, lease: Lease) {
    const execution = new Execution(source, lease, this);
    const { start } = execution.journal;
    this.execution = execution;
    this.version = new Version(execution);
    this.starts = new StartRecords(execution, lease);
    this.#lease = lease;
    this.#collector = new Collector(lease);
    this.#changed = start && new ChangedSteps(execution, lease);
    this.#plain_starts = new PlainStarts(execution);
    this.#is_undo_delivery = this.starts.must_stop || (this.starts.has_undos && start?.undoing === true);
    this.#is_undoing = this.#is_undo_delivery;
    // A worker makes these checks before it calls its handler.
    if (source.worker === undefined)
      lease.handler.fatal_error ??= findCaughtAbort(lease.json) ?? findDueUndos(start, 'a caller of receive');
  }

  /** Starts a call of the handler or of an action, and returns the promise that its caller gets. */
  start<Value>(
    name: string,
    kind: CallKind,
    perform: Perform,
    read: (text?: string) => Value,
    declaration?: Declaration,
  ): Promise<Value> {
    const { execution } = this;
    const action = execution.actions.current;
    if (this.#is_undoing && action !== undefined && isUndoName(action.call.name)) {
      // A redrive could not renew the key of such a step together with that of the undo.
      return Promise.reject(mistake(`step "${name}" cannot run inside an undo: do its work in the undo itself`));
    }
    if (declaration?.undo !== undefined) this.#collector.add(name, declaration, read);
    this.#changed?.noteCall(name);
    if (this.#is_undoing && action === undefined) {
      const is_recorded = kind !== 'continue' && execution.journal.get(name) !== undefined;
      this.#collector.noteCall(is_recorded);
      // A batch would never end around a call that never settles.
      if (!is_recorded && this.#lease.handler.cannot_wait_in) return Promise.reject(execution.stop.atAbort());
      if (!is_recorded) return new Promise(() => undefined);
    }
    const divergence = kind === 'continue' ? this.#changed?.findDivergence() : undefined;
    if (divergence !== undefined) execution.stop.fail(divergence);
    return execution.start(name, kind, declaration ? this.starts.around(declaration, perform) : perform, read);
  }

  // The hooks of the execution.

  get must_stop(): boolean {
    return this.starts.must_stop;
  }

  beforeAction(call: Call): Promise<void> | undefined {
    const prepare = () => (this.starts.isDeclared(call) ? this.starts.record(call) : this.#preparePlain(call));
    return this.#changed?.untilCalledAgain(call)?.then(prepare) ?? prepare();
  }

  // What the worker and the inbox use.

  get actions(): Actions {
    return this.execution.actions;
  }

  get journal(): Journal {
    return this.execution.journal;
  }

  get has_undos(): boolean {
    return this.starts.has_undos;
  }

  get last_attempt(): boolean {
    return this.execution.last_attempt;
  }

  noteOverrun(): void {
    this.execution.noteOverrun();
  }

  async afterReturn(): Promise<void> {
    if (this.#is_undoing) return;
    await this.execution.afterReturn();
    const { settlement, may_ack } = this.#lease;
    const would_ack = settlement === undefined && may_ack && !this.must_stop && this.execution.stop.error === undefined;
    const divergence = would_ack ? this.#changed?.findDivergence() : undefined;
    if (divergence !== undefined) throw divergence;
    const skipped = would_ack && this.has_undos ? this.#changed?.findSkippedUndo() : undefined;
    if (skipped !== undefined)
      throw missingUndoError(`the handler has returned without calling step "${skipped}", which has an undo`);
  }

  afterError(error: unknown): Promise<void> {
    return this.#is_undoing ? Promise.resolve() : this.execution.afterError(error);
  }

  isLasting(error: unknown): boolean {
    return this.execution.isLasting(error);
  }

  takeSettlement(action: Settlement, fields: object | undefined): boolean {
    if (this.#is_undoing) this.#collector.noteSettlement(action, fields);
    return this.#is_undoing;
  }

  mustUndo(failure?: Problem): boolean {
    const { settlement, may_ack } = this.#lease;
    if (!this.starts.has_undos || settlement !== undefined || !may_ack) return false;
    // If the lease is given up, the undos fail the attempt. The server might still accept an ack or a dead letter.
    return this.#is_undoing || this.must_stop || this.#isRefusal(failure);
  }

  async undo(failure?: Problem): Promise<Undone> {
    const { execution } = this;
    const own_failure = this.#is_undo_delivery ? undefined : failure;
    const refusal = this.#isRefusal(own_failure) ? own_failure : undefined;
    if (own_failure !== undefined) execution.source.onFailure?.(own_failure.error);
    this.#is_undoing = true;
    const reason = await new UndoRun(execution, this.#lease, this.#collector, failure).run(refusal);
    return { reason, failure: refusal };
  }

  /** A deferred record precedes every other request and action. */
  #preparePlain(call: Call): Promise<void> | undefined {
    const prepare = () => this.#plain_starts.before(call) ?? this.version.storeBefore(call);
    return this.starts.record(call)?.then(prepare) ?? prepare();
  }

  #isRefusal(failure: Problem | undefined): boolean {
    if (failure === undefined || this.#lease.handler.fatal_error !== undefined) return false;
    return isRefusal(failure.error) && this.execution.isLasting(failure.error);
  }
}

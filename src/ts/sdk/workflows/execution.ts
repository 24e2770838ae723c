/**
 * One run of a workflow's handler. It carries out the handler's calls, reports each event to the state machine in
 * `scheduler.ts`, and makes the requests that the machine decides on.
 */
import { isFull, isNonRetryable, PhxQueueError } from '../base/errors.js';
import { ConditionVariable, endOfTurn, oncePerTurn } from '../base/waiting.js';
import type { Lease } from '../leases/lease.js';
import { Actions } from './actions.js';
import { BranchGuard, divergenceError } from './branch_guard.js';
import { type Action, type Call, type CallKind, StepCall } from './call.js';
import { CallRules } from './call_rules.js';
import { watchOmitted } from './error_fields.js';
import {
  type ErrorSummary,
  fromRecord,
  isMistake,
  isRefusedSpawn,
  type NextCall,
  noteRefusedSpawn,
  StepFailedError,
} from './errors.js';
import { FailureLog, isFinal } from './failure_log.js';
import { type Entry, type EntryJson, Journal } from './journal.js';
import { checkNotSettled, isOutcome, JournalWriter, type Route, type WriteReply } from './journal_writer.js';
import { OutcomeOrder } from './outcome_order.js';
import { ReactionTimer } from './reaction_timer.js';
import { type Decision, type Restart, Scheduler } from './scheduler.js';
import type { StepSource } from './source.js';
import { StepStarts } from './step_starts.js';
import { Stop } from './stop.js';
import { decodeValue } from './values.js';
import { type Pending, toSuspension, type WaitFields, Waits } from './waits.js';

/** Does the work of a step that is not recorded yet, and resolves to its new entry. */
export type Perform = (call: Call) => Promise<EntryJson>;

/** How the layer above the steps takes part in a run. */
export interface ExecutionHooks {
  /** Whether the run stops at the handler's next unrecorded call or failure, because its undos are due. */
  readonly must_stop: boolean;
  /** Returns a promise if an action of the handler must wait for something. It rejects if the action must not start. */
  beforeAction(call: Call): Promise<void> | undefined;
}

/** Runs the steps of one delivery. Its methods for the worker have their comments in `WorkflowRun`. */
export class Execution {
  readonly source: StepSource;
  readonly journal: Journal;
  readonly actions: Actions;
  readonly writer: JournalWriter;
  readonly stop: Stop;
  /** The first part of a recorded error that the handler has read although the journal lacks it. */
  omitted_read: { readonly step: string; readonly field: string } | undefined;
  readonly #lease: Lease;
  readonly #hooks: ExecutionHooks;
  readonly #order: OutcomeOrder;
  readonly #failures: FailureLog;
  readonly #rules: CallRules;
  readonly #branches: BranchGuard;
  readonly #starts: StepStarts;
  readonly #reaction: ReactionTimer;
  readonly #scheduler: Scheduler;
  readonly #waits = new Waits((call) => this.#scheduler.move(call, 'wake'));
  readonly #changes = new ConditionVariable();
  readonly #schedule = oncePerTurn(() => this.#takeTurn());
  readonly #delivered_entries: number;
  /** The last of the spawns in progress. They run one after another, so that every attempt gives the same indexes. */
  #last_spawn: Promise<unknown> | undefined;
  /** The call whose action was running when the handler's time last ran out. */
  #overdue_call: Call | undefined;

  constructor(source: StepSource, lease: Lease, hooks: ExecutionHooks) {
    const journal = new Journal(lease.json.steps);
    const listener = { onIdle: () => this.#scheduleIfNeeded(), onAbort: () => lease.notify('abort_requested') };
    const { step_clock } = lease;
    this.source = source;
    this.journal = journal;
    this.actions = new Actions(source, lease);
    this.#lease = lease;
    this.#hooks = hooks;
    this.#delivered_entries = journal.size;
    this.writer = new JournalWriter(source, lease, step_clock, journal.generation, listener);
    this.#starts = new StepStarts(journal);
    this.#order = new OutcomeOrder(journal);
    this.#failures = new FailureLog({ journal, writer: this.writer, order: this.#order });
    this.#rules = new CallRules(source, lease, this.#failures);
    this.#branches = new BranchGuard(journal, this.writer, step_clock);
    this.stop = new Stop(source, lease, () => this.#recordFailures());
    this.#reaction = new ReactionTimer(step_clock, this.#schedule);
    this.#scheduler = new Scheduler({
      stop: this.stop,
      waits: this.#waits,
      failures: this.#failures,
      rules: this.#rules,
      writer: this.writer,
      reaction: this.#reaction,
      hooks,
    });
  }

  /** The message's attempt, which a new entry resets. */
  get attempt(): number {
    const is_reset = this.journal.size > this.#delivered_entries || this.writer.has_reset_attempts;
    return is_reset ? 1 : this.#lease.json.attempt;
  }

  get last_attempt(): boolean {
    return this.#failures.lastAttemptIn(this.actions.current) ?? this.#is_last_attempt;
  }

  /** Whether just one call has no outcome yet. */
  get has_one_call(): boolean {
    return this.#scheduler.open_count === 1;
  }

  get #is_last_attempt(): boolean {
    return this.#lease.is_last_attempt && this.#lease.json.attempt === this.attempt;
  }

  /** The error with which the lease was lost or given up. The timeout of the last attempt is a failure instead. */
  get #loss(): PhxQueueError | undefined {
    const { abort_reason } = this.#lease;
    return abort_reason?.code === 'handler_timeout' && this.#is_last_attempt ? undefined : abort_reason;
  }

  /** Starts a call, and returns the promise that the handler gets. `read` converts its value, whether new or recorded. */
  start<Value>(name: string, kind: CallKind, perform: Perform, read: (text?: string) => Value): Promise<Value> {
    const earlier = { failures: this.#failures.count, values: this.#scheduler.values };
    const call = new StepCall<Value>(name, kind, this.actions.current, earlier);
    if (call.parent === undefined) this.#reaction.cancel();
    this.#branches.noteCall(name);
    void this.#carryOut(call, perform, read);
    return call.promise;
  }

  /** Calls `work` once an action of the call may start, at once if possible. */
  begin<Value>(call: Call, work: (action: Action) => Promise<Value>): Promise<Value> {
    const awaited =
      this.#failures.recordingIn(call.parent) ?? this.#scheduler.barrier ?? this.#branches.findBefore(call);
    if (awaited !== undefined || this.#scheduler.state === 'leaving') return this.#beginLater(call, work);
    try {
      return this.#startAction(call, work);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /** Calls the action of a spawn after those of the earlier ones. */
  spawnInTurn(call: Call, work: (action: Action) => Promise<WriteReply>): Promise<WriteReply> {
    const begin = () => this.begin(call, (action) => this.actions.run(action, () => work(action)));
    const spawn = (this.#last_spawn?.then(begin) ?? begin()).finally(() => {
      if (this.#last_spawn === spawn) this.#last_spawn = undefined;
    });
    this.#last_spawn = spawn;
    return spawn;
  }

  /** Resolves to the entry of a sleep, a join or a wait for signals. Until then, the message may be suspended. */
  wait(call: Call, fields: WaitFields): Promise<EntryJson> {
    this.#rules.checkWait(call, this.#waits.wait?.call);
    if (this.stop.error !== undefined) throw this.stop.error;
    if (this.#scheduler.is_ending) this.#rules.noteSkipped(call);
    this.#scheduler.move(call, 'wait');
    return this.#waits.untilFinished(call, fields);
  }

  /** Resolves to the entry of an `invoke` whose child is stored. */
  awaitChild(call: Call): Promise<EntryJson> {
    this.#schedule();
    this.#scheduler.move(call, 'wait');
    return this.#waits.untilFinished(call);
  }

  /** Resolves once the backoff after a step's failed attempt is over. */
  backOff(call: Call, attempt: number, delay_ms: number): Promise<void> {
    this.#schedule();
    this.#scheduler.move(call, 'wait');
    return this.#waits.untilDue(call, attempt, delay_ms);
  }

  /** Ends the run like a return, but with a new journal in place of the ack. The promise rejects only if that fails. */
  continueAsNew(call: Call, value: string | undefined): Promise<never> {
    if (this.stop.error !== undefined) throw this.stop.error;
    const { rejecters } = this.#scheduler.beginRestart(call, value);
    this.#skipWait();
    return new Promise((_, reject) => rejecters.push(reject));
  }

  /** Makes a request for a call. If the server neither confirms nor refuses it, the run stops. */
  write(route: Route, fields: object): Promise<WriteReply> {
    return this.writer.write(route, fields).catch((error: unknown) => {
      throw this.#stopUnlessRefused(route, error);
    });
  }

  /** Like `write`, for the value or the failed attempt of a call's action. */
  record(call: Call, route: Route, fields: object): Promise<WriteReply> {
    this.#scheduler.move(call, 'record');
    return this.write(route, fields);
  }

  /** The field `start_index` of a request that may be the first record of a call. */
  startIndexOf(call: Call): number | undefined {
    return this.#starts.indexOf(call, this.#scheduler.open_count > 1);
  }

  /** Whether this is the error with which the run has stopped. */
  isStop(error: unknown): error is PhxQueueError {
    return error !== undefined && error === this.stop.error;
  }

  /** Makes a request that reads for the handler. */
  async read<Reply>(request: () => Promise<Reply>): Promise<Reply> {
    this.#scheduler.beginRead();
    try {
      return await this.writer.read(request);
    } catch (error) {
      // A read never suspends the message, so it rejects like a plain step.
      if (this.#scheduler.handler !== 'thrown') this.stop.ruleOutAckIfLost('nack');
      throw error;
    } finally {
      this.#scheduler.endRead();
      this.#scheduleIfNeeded();
    }
  }

  /** Lets the next attempt of a step use the names of the steps inside its failed action again. */
  async freeNamesOf({ nested_calls }: Action): Promise<void> {
    await this.#changes.until(() => !nested_calls.some((call) => this.#scheduler.isOpen(call)));
    this.#rules.free(nested_calls);
  }

  /** Throws unless the call could suspend the message. */
  checkMayWait(call: Call, purpose: string): void {
    this.#rules.checkPlace(call, purpose);
  }

  /** Throws if the lease is lost or has been ended. */
  checkLease(): void {
    if (this.#lease.abort_reason !== undefined) throw this.#lease.abort_reason;
    checkNotSettled(this.#lease);
  }

  noteOverrun(): void {
    this.#overdue_call = this.actions.oldest?.call;
  }

  async afterReturn(): Promise<void> {
    this.#end('returned');
    this.#skipWait();
    await this.#changes.until(() => this.#scheduler.is_finished);
    if (this.stop.is_failure) throw this.stop.error;
    const problem = this.#scheduler.findProblemOfReturn();
    if (problem !== undefined) throw problem.error;
    this.#rules.noteSuccess();
  }

  async afterError(error: unknown): Promise<void> {
    this.#end('thrown');
    const lease = this.#lease;
    if (!lease.is_given_up) await this.#changes.until(() => this.#scheduler.is_finished);
    const is_timeout = lease.handler.overrun?.failure !== undefined;
    if (lease.settlement !== undefined || (lease.abort_reason !== undefined && !is_timeout)) return;
    const call = is_timeout ? this.#overdue_call : this.#failures.findBehind(error)?.call;
    const step = call?.kind === 'continue' ? undefined : call?.name;
    if (!is_timeout && this.#isRetriedAfter(error)) await this.#failures.keepFinal();
    if (step !== undefined) await Promise.all([call?.recordStart?.(), this.writer.writeEnd(step)]);
  }

  isLasting(error: unknown): boolean {
    if (this.#failures.since(0).some((each) => each.is_recorded && each.error === error)) return true;
    // The queue of an `invoke` may exist by the next attempt.
    const cause = error instanceof StepFailedError ? error.cause : undefined;
    if (isRefusedSpawn(cause) && cause.code === 'queue_not_found') return false;
    return isNonRetryable(error) || isMistake(error);
  }

  /** The error of a batch may leave all of its messages their attempts. */
  #isRetriedAfter(error: unknown): boolean {
    if (this.#is_last_attempt) return false;
    return this.#lease.handler.cannot_wait_in === 'workBatch' || !this.isLasting(error);
  }

  async #carryOut<Value>(call: StepCall<Value>, perform: Perform, read: (text?: string) => Value): Promise<void> {
    let is_alone = false;
    this.#scheduler.add(call);
    if (call.kind !== 'run') this.#schedule();
    try {
      const recorded = this.#rules.register(call, this.journal);
      const entry = recorded ?? this.journal.add(await this.#perform(call, perform));
      const is_new = recorded === undefined;
      // No other reply to this run can come in the same turn, so the outcome needs no turn of its own.
      is_alone = is_new && call.kind === 'run' && this.#scheduler.open_count === 1;
      this.#scheduler.move(call, is_new ? 'finish' : 'replay');
      this.#order.addEntry(entry, is_new, () => this.#deliver(call, entry, read, is_new));
    } catch (error) {
      this.#noteError(call, error);
    }
    this.#changes.notify();
    if (is_alone) this.#order.deliverNext(this.writer.is_busy);
    this.#scheduleIfNeeded();
  }

  #perform(call: Call, perform: Perform): Promise<EntryJson> {
    this.#scheduler.move(call, 'admit');
    this.#starts.noteCall(call);
    if (this.#scheduler.handler !== 'thrown') {
      this.#failures.recordIn(call.parent, call);
      this.#rules.checkUnrecordedFailure(call, this.stop);
    }
    return perform(call);
  }

  async #beginLater<Value>(call: Call, work: (action: Action) => Promise<Value>): Promise<Value> {
    // A wait that the handler calls after this call may still be awaited after it.
    const barrier = this.#scheduler.barrier;
    if (this.#branches.findBefore(call) !== undefined) await this.#checkBranch(call);
    const recording = this.#failures.recordingIn(call.parent);
    try {
      if (recording !== undefined) await recording;
    } catch (error) {
      throw this.#stopUnlessRefused('step-failures', error);
    }
    if (barrier !== undefined) await endOfTurn();
    if (barrier !== undefined && barrier === this.#scheduler.barrier) this.#rules.noteActionBeside(barrier.call);
    // An action that started during a suspension could not be recorded.
    const mayStart = (): boolean => this.#scheduler.state !== 'leaving';
    while (!mayStart()) await this.#changes.until(mayStart);
    if (call.failed_attempts === 0) this.#rules.reportIfLate(call);
    return this.#startAction(call, work);
  }

  /** Stops the run, without any `catch`, unless the handler makes the calls that an earlier run has made after its failures. */
  async #checkBranch(call: Call): Promise<void> {
    const branches = this.#branches;
    for (let expected = branches.findBefore(call); expected !== undefined; expected = branches.findBefore(call)) {
      if (await branches.isMetSoon(expected, this.#lease.loss_signal)) continue;
      this.checkMayContinue();
      if (this.#order.is_replaying) continue;
      const error = this.stop.fail(divergenceError(expected, call));
      await branches.mark(expected, error);
      throw error;
    }
  }

  /** Calls `work` with the next action of a call, or throws if that must not start. */
  #startAction<Value>(call: Call, work: (action: Action) => Promise<Value>): Promise<Value> {
    // An action needs its nested steps in order to finish.
    if (call.parent === undefined) this.checkMayContinue();
    else this.checkLease();
    this.#rules.checkMayProceed();
    this.journal.reserve(call.name);
    const preparing = call.parent === undefined ? this.#hooks.beforeAction(call) : undefined;
    if (preparing === undefined) return work(this.#createAction(call));
    return preparing.then(() => {
      this.checkLease();
      return work(this.#createAction(call));
    });
  }

  #createAction(call: Call): Action {
    this.#scheduler.move(call, 'start');
    return this.actions.create(call);
  }

  /** Returns the error for the calls of a failed request. No `catch` may compensate for what a later run may complete. */
  #stopUnlessRefused(route: Route, error: unknown): unknown {
    if (!(error instanceof PhxQueueError)) return error;
    if (route === 'spawn' ? noteRefusedSpawn(error) : isMistake(error)) return error;
    try {
      this.checkLease();
    } catch (lease_error) {
      return lease_error;
    }
    return isFull(error) && !isOutcome(route) ? this.stop.postpone(error) : this.stop.fail(error);
  }

  /** Passes the error of a call to its caller, unless the run stops there. */
  #noteError(call: Call, error: unknown): void {
    const scheduler = this.#scheduler;
    const loss = this.#loss;
    const has_thrown = scheduler.handler === 'thrown';
    if (loss !== undefined && !isMistake(error) && this.stop.atLoss(call, loss, has_thrown)) {
      scheduler.move(call, 'stop');
    } else if (this.#hooks.must_stop && call.parent === undefined && loss === undefined) {
      this.stop.atAbort();
      scheduler.move(call, 'stop');
    } else if (this.isStop(error) && error !== loss) {
      if (call.parent === undefined) return void scheduler.move(call, 'stop');
      // The action around the call must be able to end, but neither its outcome nor its further steps may count.
      call.parent.timeOut(error);
      scheduler.move(call, 'reject');
      call.reject(error, false);
    } else if (this.#rules.noteIfInvalid(error)) {
      // A wrong call fails at the same point of every run, so it needs no turn.
      scheduler.move(call, 'reject');
      this.#reject(call, error);
    } else {
      scheduler.move(call, 'fail');
      this.#order.addFailure(() => {
        scheduler.move(call, 'deliver');
        this.#reject(call, error);
      });
    }
  }

  /** Gives a caller an error that the journal does not have. */
  #reject(call: Call, error: unknown): void {
    const { abort_reason, settlement, may_ack } = this.#lease;
    const last_attempt = this.#is_last_attempt;
    const may_record = (abort_reason ?? settlement) === undefined && may_ack && !this.#rules.isRefused(call);
    // The attempts of the step around a call are counted apart from the message's.
    const is_final = may_record && isFinal(error, last_attempt && call.parent?.call.has_retry !== true);
    this.#failures.add(call, error, { is_final, last_attempt, is_recorded: false });
    if (is_final) this.#awaitReaction(call);
    if (is_final) this.#starts.noteFailure(call);
    call.reject(error, !this.#lease.is_kept);
  }

  /** Gives a caller the value or the error of its entry. */
  #deliver<Value>(call: StepCall<Value>, entry: Entry, read: (text?: string) => Value, is_new: boolean): void {
    this.#scheduler.move(call, 'deliver');
    this.#starts.noteEntry(call, entry, is_new);
    // A new entry resets the attempts, so only a message with a single attempt is on its last one afterwards.
    let last_attempt = this.#lease.json.last_attempt === true && this.#lease.json.attempt === 1;
    try {
      if (entry.kind === 'failure') {
        const failure = decodeValue<ErrorSummary & { last_attempt?: boolean; next?: NextCall }>(entry.value);
        last_attempt = failure.last_attempt === true;
        const error = fromRecord(call.name, failure);
        watchOmitted(error, failure.fields, (field) => {
          this.omitted_read ??= { step: call.name, field };
        });
        const { next } = failure;
        if (next && !this.#rules.has(next.step)) this.#branches.expect(call.name, error, this.#failures.count, next);
        throw error;
      }
      call.resolve(read(entry.value));
      this.#failures.noteValue(call);
      this.#scheduler.noteValue(call);
    } catch (error) {
      this.#failures.add(call, error, { is_final: true, last_attempt, is_recorded: true });
      if (is_new || this.#waits.wait !== undefined) this.#awaitReaction(call);
      call.reject(error, !this.#lease.is_kept);
    }
  }

  #scheduleIfNeeded(): void {
    if (this.#scheduler.may_end || !this.#order.is_empty) this.#schedule();
  }

  /** Delivers one outcome, or else asks the scheduler. The handler runs until it blocks between two turns. */
  #takeTurn(): void {
    if (this.#order.deliverNext(this.writer.is_busy)) this.#scheduleIfNeeded();
    else this.#act(this.#scheduler.decide());
  }

  #act(decision: Decision): void {
    switch (decision.to) {
      case 'do_nothing':
        break;
      case 'start_wait':
        this.#startWait();
        break;
      case 'suspend':
        void this.#leave(() => this.#suspend(decision.asked, decision.first));
        break;
      case 'fail_wait':
        this.#rules.noteRefused(decision.wait.call);
        this.#waits.fail(decision.wait, decision.error);
        break;
      case 'continue_as_new':
        void this.#leave(() => this.#continue(decision.restart));
        break;
      case 'fail_restart':
        this.#failRestart(decision.error);
        break;
      case 'stop_for_undos':
        this.stop.atAbort();
        this.#act(this.#scheduler.decide());
        break;
      case 'fail_run':
        this.stop.fail(decision.error);
        this.#abandonCalls();
        break;
      case 'release':
        void this.#leave(() => this.stop.endLease());
        break;
      case 'finish':
        this.#abandonCalls();
        break;
    }
  }

  /** Fixes the deadline of a wait beside running actions. If that fails, the suspension does it. */
  #startWait(): void {
    const wait = this.#waits.takeUnstarted();
    if (wait === undefined) return;
    this.writer.write('suspend', { start_only: true, ...toSuspension([wait]) }).catch(() => undefined);
  }

  async #leave(endLease: () => Promise<void> | undefined): Promise<void> {
    this.#scheduler.beginLeaving();
    this.#lease.setSuspending(true);
    // The handler is not to blame for a slow server.
    this.#lease.handler.step_clock?.stop();
    await endLease();
    this.#lease.handler.step_clock?.restart();
    this.#scheduler.endLeaving();
    this.#lease.setSuspending(false);
    this.#changes.notify();
    this.#schedule();
  }

  /** Suspends the message, unless one of the calls is over. */
  async #suspend(asked: readonly Pending[], first: Pending): Promise<void> {
    const was_running = this.#scheduler.handler === 'running';
    try {
      this.checkLease();
      this.#rules.checkMayProceed();
      await this.#recordFailures();
      const reply = await this.writer.write('suspend', toSuspension(asked));
      if (!reply.suspended) {
        this.#waits.apply(asked, reply);
        // A run that cannot undo its steps would ask again for ever. The next delivery reports that.
        if (reply.abort_requested && !this.#hooks.must_stop) this.stop.handOver();
        return;
      }
      this.#lease.noteSuspended();
      this.stop.begin(`the message waits at step "${first.call.name}", and will be delivered again`);
      if (was_running) this.#rules.noteSuspension(first.call);
    } catch (caught) {
      const error = this.#stopUnlessRefused('suspend', caught);
      // A wait that has reached a missed signal fails alone.
      for (const each of first.wait && isMistake(error) ? [first] : asked) this.#waits.fail(each, error);
    }
  }

  async #continue({ call, value }: Restart): Promise<void> {
    const was_running = this.#scheduler.handler === 'running';
    try {
      await this.#recordFailures();
      const send = this.#lease.handler.sends && (await Promise.all(this.#lease.handler.sends));
      const { abort_requested } = await this.writer.write('continue', { value, send });
      // The server has refused the request, because the undos come first.
      if (abort_requested && this.#hooks.must_stop) return;
      this.#lease.noteSuspended();
      this.stop.begin('the workflow continues as new, and will be delivered again');
      if (was_running) this.#rules.noteSuspension(call);
    } catch (error) {
      this.#failRestart(this.#stopUnlessRefused('continue', error));
    }
  }

  #failRestart(error: unknown): void {
    for (const reject of this.#scheduler.cancelRestart()?.rejecters ?? []) reject(error);
  }

  #skipWait(): void {
    const { wait } = this.#waits;
    if (wait !== undefined) this.#rules.noteSkipped(wait.call);
  }

  /** Settles what is left once the run is over. A transaction, a batch and a caller of `receive` cannot wait for ever. */
  #abandonCalls(): void {
    const { error } = this.stop;
    const lease = this.#lease;
    this.#waits.stopTimers();
    this.#reaction.cancel();
    this.#scheduler.finish();
    this.#changes.notify();
    if (error === undefined) return;
    if (lease.is_kept && lease.handler.cannot_wait_in === undefined) return void lease.handler.onSuspended?.(undefined);
    for (const pending of this.#waits.all) this.#waits.fail(pending, error);
    this.#failRestart(error);
    for (const call of this.#scheduler.takeStopped()) call.reject(error, false);
  }

  /** Throws if the run must not start another action. */
  checkMayContinue(): void {
    const stop = this.stop;
    const { worker } = this.source;
    // A stop would keep a plain step from rejecting, and so its `finally` from running.
    if (this.#loss?.code === 'lease_lost') throw this.#loss;
    if (stop.error !== undefined) throw stop.error;
    if (this.#hooks.must_stop) throw stop.atAbort();
    if (this.#scheduler.handler === 'thrown') throw stop.begin('the handler has failed, so no further step starts');
    this.checkLease();
    if (worker === undefined || this.#lease.handler.cannot_wait_in !== undefined) return;
    if (worker.writes_without_space > 0) throw stop.postpone();
    if (worker.is_handing_over || this.writer.has_lost_slot) throw stop.handOver();
  }

  #recordFailures(): Promise<void> | undefined {
    this.#failures.recordIn(undefined);
    return this.#failures.recordingIn(undefined);
  }

  /** Only other calls or a stop could end the lease before the handler has reacted to a failure. */
  #awaitReaction({ parent }: Call): void {
    const may_leave = this.#scheduler.open_count > 0 || this.stop.error !== undefined;
    if (parent === undefined && this.#scheduler.handler === 'running' && may_leave) this.#reaction.start();
  }

  #end(how: 'returned' | 'thrown'): void {
    this.#scheduler.endHandler(how);
    this.#reaction.cancel();
    // A lost lease ends the run without a wait for its actions.
    if (this.#lease.abort_reason !== undefined) this.#waits.stopTimers();
    this.#schedule();
  }
}

/**
 * The state machine of one run of a workflow's handler. It makes no request, starts no timer and settles no promise:
 * `execution.ts` tells it what has happened, asks it what to do next, and does that.
 *
 * Each call of `message.step` moves through `CALL_TRANSITIONS`. The handler gets the outcomes of ready calls one at a
 * time, and runs until it blocks in between. When none is left, `decide` chooses what the run does. It ends the lease
 * only while the run is idle, so that it cuts off no action whose value could have been recorded.
 *
 * docs/internals/workflows.md describes the same states, and test/sdk/workflows/traces has examples.
 */
import { assert } from '../../errors.js';
import type { PhxQueueError } from '../base/errors.js';
import type { Problem } from '../leases/workflow_run.js';
import type { Call } from './call.js';
import type { CallRules } from './call_rules.js';
import { isAbortError, isRefusedSpawn } from './errors.js';
import { type FailureLog, isKept } from './failure_log.js';
import type { Stop } from './stop.js';
import type { Pending, Waits } from './waits.js';

/** The state of a call, from the handler making it to its outcome. */
export type CallState =
  /** Its name and its place have yet to be checked. */
  | 'new'
  /** The journal lacks its outcome. Its action starts once the records that must precede it are written. */
  | 'admitted'
  /** Its action runs. That of a spawn also sends the children. */
  | 'running'
  /** The value or the failed attempt of its action is being sent to the server. */
  | 'recording'
  /** It waits for a time, a signal, children or the end of a backoff. The message may be suspended for it. */
  | 'pending'
  /** It is a `continueAsNew`, which waits for the run to become idle. */
  | 'continuing'
  /** It has a value or an error, and waits for its turn. */
  | 'ready'
  /** It has met the stop of the run. In a worker it never settles, so that no `catch` takes the stop for a failure. */
  | 'stopped'
  /** Its caller has the outcome. */
  | 'settled';

/** What can happen to a call. */
export type CallEvent =
  | 'replay'
  | 'admit'
  | 'start'
  | 'record'
  | 'wait'
  | 'wake'
  | 'continue'
  | 'finish'
  | 'fail'
  | 'stop'
  | 'reject'
  | 'deliver';

/** An error usually waits for its turn like a value. That of an invalid call, or of a stop inside an action, does not. */
const ON_ERROR = { fail: 'ready', stop: 'stopped', reject: 'settled' } as const;

/** The next state of a call, by its state and the event. Every other combination is a bug. */
const CALL_TRANSITIONS: Readonly<Record<CallState, Partial<Record<CallEvent, CallState>>>> = {
  new: { replay: 'ready', admit: 'admitted', ...ON_ERROR },
  // A call finishes here once its wait is over.
  admitted: { start: 'running', wait: 'pending', continue: 'continuing', finish: 'ready', ...ON_ERROR },
  // A spawn, or a step whose record is deferred, finishes here. An invoke waits for its child.
  running: { record: 'recording', finish: 'ready', wait: 'pending', ...ON_ERROR },
  // After a failed attempt, a step waits for its backoff.
  recording: { finish: 'ready', wait: 'pending', ...ON_ERROR },
  pending: { wake: 'admitted' },
  continuing: ON_ERROR,
  ready: { deliver: 'settled' },
  stopped: { reject: 'settled' },
  settled: {},
};

/** Whether a call in this state has yet to get an outcome from an action or from the server. */
function isOpen(state: CallState): boolean {
  return state === 'new' || state === 'admitted' || state === 'running' || state === 'recording' || state === 'pending';
}

/** Whether the run may start actions. */
export type RunState =
  /** It may. */
  | 'active'
  /** A request that may end the lease is in progress. Actions wait for its reply, since they might not be recorded. */
  | 'leaving'
  /** Running actions finish and are recorded, but no further one starts. `Stop` has the reason. This state is final. */
  | 'stopping';

/** The steps that a handler leaves behind still finish, so a run outlasts its handler. */
export type HandlerState = 'running' | 'returned' | 'thrown';

/** A call of `continueAsNew`, with the JSON text of its value. */
export interface Restart {
  readonly call: Call;
  readonly value: string | undefined;
  /** Each further call shares the outcome of the first. */
  readonly rejecters: ((error: unknown) => void)[];
}

/** What a run does next. */
export type Decision =
  /** A reply, a timer or the handler will cause another turn. */
  | { readonly to: 'do_nothing' }
  /** Fixes the deadline of a wait beside running actions. */
  | { readonly to: 'start_wait' }
  /** Asks the server to suspend the message for these calls. */
  | { readonly to: 'suspend'; readonly asked: readonly Pending[]; readonly first: Pending }
  | { readonly to: 'fail_wait'; readonly wait: Pending; readonly error: unknown }
  | { readonly to: 'continue_as_new'; readonly restart: Restart }
  | { readonly to: 'fail_restart'; readonly error: unknown }
  /** Stops the run so that its undos can begin, and decides again. */
  | { readonly to: 'stop_for_undos' }
  /** Stops the run with an error that fails the attempt, and finishes it. */
  | { readonly to: 'fail_run'; readonly error: PhxQueueError }
  /** Gives the message back, as the stop has asked. */
  | { readonly to: 'release' }
  /** Abandons the remaining calls. The worker then settles the message, or runs its undos. */
  | { readonly to: 'finish' };

const DO_NOTHING: Decision = { to: 'do_nothing' };
const FINISH: Decision = { to: 'finish' };

/** What the scheduler reads of the other parts of its run. It changes none of them. */
export interface RunFacts {
  readonly stop: Readonly<Pick<Stop, 'error' | 'must_end_lease'>>;
  readonly waits: Readonly<Pick<Waits, 'size' | 'wait' | 'all' | 'select'>>;
  readonly failures: Pick<FailureLog, 'count' | 'since' | 'unawaited' | 'hasSeenAbort'>;
  readonly rules: Pick<CallRules, 'findFailureBeside' | 'findSkipped'>;
  readonly writer: { readonly is_busy: boolean };
  /** Runs while the handler may still be reacting to a final failure, which the end of the lease would hide. */
  readonly reaction: { readonly is_running: boolean };
  /** `must_stop` is set once an abort has made the undos due. */
  readonly hooks: { readonly must_stop: boolean };
}

/** Keeps the states of one run and of its calls, and decides what the run does next. */
export class Scheduler {
  readonly #facts: RunFacts;
  /** The calls that are not settled. */
  readonly #calls = new Map<Call, CallState>();
  /** The stopped calls, in the order in which they met the stop. */
  readonly #stopped: Call[] = [];
  #open_count = 0;
  #pending_count = 0;
  /** The number of requests in progress that read for the handler. */
  #reads = 0;
  #is_leaving = false;
  #restart: Restart | undefined;
  #handler: HandlerState = 'running';
  /** The number of values that the handler has got before its end. */
  #values = 0;
  /** The number of failures that the run had seen when the handler returned. */
  #failures_at_return = 0;
  #is_finished = false;

  constructor(facts: RunFacts) {
    this.#facts = facts;
  }

  // The calls.

  /** The number of calls that have no outcome yet, including the pending ones. */
  get open_count(): number {
    return this.#open_count;
  }

  /** Whether a call has no outcome yet. */
  isOpen(call: Call): boolean {
    return isOpen(this.#calls.get(call) ?? 'settled');
  }

  /** Takes a new call. */
  add(call: Call): void {
    this.#calls.set(call, 'new');
    this.#open_count += 1;
  }

  /** Moves a call to its next state. */
  move(call: Call, event: CallEvent): void {
    const from = this.#calls.get(call) ?? 'settled';
    const to = CALL_TRANSITIONS[from][event];
    if (to === undefined) assert(false, `step "${call.name}" cannot ${event} while it is ${from}`);
    this.#open_count += Number(isOpen(to)) - Number(isOpen(from));
    this.#pending_count += Number(to === 'pending') - Number(from === 'pending');
    if (to === 'stopped') this.#stopped.push(call);
    if (to === 'settled') this.#calls.delete(call);
    else this.#calls.set(call, to);
  }

  /** Settles the stopped calls, and returns them. */
  takeStopped(): Call[] {
    const calls = this.#stopped.splice(0);
    for (const call of calls) this.move(call, 'reject');
    return calls;
  }

  // The run and its handler.

  get state(): RunState {
    if (this.#is_leaving) return 'leaving';
    return this.#facts.stop.error === undefined ? 'active' : 'stopping';
  }

  get handler(): HandlerState {
    return this.#handler;
  }

  /** The number of values that the handler has got before its end. */
  get values(): number {
    return this.#values;
  }

  /** Whether the handler has ended or called `continueAsNew`, so that only the steps that it has left behind remain. */
  get is_ending(): boolean {
    return this.#handler !== 'running' || this.#restart !== undefined;
  }

  /** Whether the handler has ended, and nothing that it has left behind runs any more. */
  get is_finished(): boolean {
    return this.#is_finished;
  }

  /** Whether becoming idle may end the run. One whose calls are all running needs no decision. */
  get may_end(): boolean {
    return this.#pending_count > 0 || this.#facts.stop.error !== undefined || this.is_ending;
  }

  /** The wait or `continueAsNew` that no action may pass unless the handler awaits it. */
  get barrier(): { readonly call: Call } | undefined {
    return this.#facts.waits.wait ?? (this.#handler === 'running' ? this.#restart : undefined);
  }

  /** Notes that a call has resolved. */
  noteValue({ parent }: Call): void {
    if (parent === undefined && this.#handler === 'running') this.#values += 1;
  }

  /** Notes the handler's end. A return that the worker refuses is followed by a second end, as if it had thrown. */
  endHandler(how: 'returned' | 'thrown'): void {
    this.#handler = how;
    if (how === 'returned') this.#failures_at_return = this.#facts.failures.count;
  }

  /** Takes a call of `continueAsNew`, and returns the first such call of the run. */
  beginRestart(call: Call, value: string | undefined): Restart {
    this.move(call, 'continue');
    this.#restart ??= { call, value, rejecters: [] };
    return this.#restart;
  }

  /** Resumes the handler after its `continueAsNew` has failed, and returns that call. */
  cancelRestart(): Restart | undefined {
    const restart = this.#restart;
    this.#restart = undefined;
    return restart;
  }

  /** The run is not idle during a read, so that no wait cuts off the branch of the handler that reads. */
  beginRead(): void {
    this.#reads += 1;
  }

  endRead(): void {
    assert(this.#reads > 0, 'each read ends once');
    this.#reads -= 1;
  }

  /** Enters the state `leaving`. */
  beginLeaving(): void {
    assert(!this.#is_leaving, 'one request at a time may end the lease');
    assert(this.#open_count === this.#pending_count, 'only an idle run ends its lease');
    this.#is_leaving = true;
  }

  /** Returns to `active`, or changes to `stopping` if the lease has ended. */
  endLeaving(): void {
    assert(this.#is_leaving, 'only a run that is leaving gets a reply to that');
    this.#is_leaving = false;
  }

  /** Notes that the remaining calls are abandoned. */
  finish(): void {
    assert(this.#open_count === this.#pending_count, 'only an idle run finishes');
    this.#is_finished = this.#handler !== 'running';
  }

  // The decisions.

  /** Chooses what the run does while its handler is blocked and no outcome can be delivered. */
  decide(): Decision {
    const { waits, writer } = this.#facts;
    assert(this.#pending_count === waits.size, 'each pending call waits for one thing');
    const { state } = this;
    if (state === 'leaving') return DO_NOTHING;
    const has_actions = this.#open_count > this.#pending_count;
    if (has_actions) return state === 'active' && !this.is_ending ? { to: 'start_wait' } : DO_NOTHING;
    const is_reading = this.#reads > 0 && this.#handler === 'running';
    if (is_reading || writer.is_busy) return DO_NOTHING;
    // The run is idle.
    return state === 'active' ? this.#decideActive() : this.#decideStopping();
  }

  /** A run that has stopped gives its message back, unless its handler has failed or something else ends the lease. */
  #decideStopping(): Decision {
    const { stop, reaction } = this.#facts;
    if (reaction.is_running) return DO_NOTHING;
    return stop.must_end_lease && !this.#hasHandlerFailed() ? { to: 'release' } : FINISH;
  }

  /** An active run does what its handler has asked for, unless that would hide an abort or a failure. */
  #decideActive(): Decision {
    const stop = this.#findStop();
    if (stop !== undefined) return stop;
    if (this.#hasHandlerFailed()) return FINISH;
    // A step in backoff gets its attempts even after the handler's end, so the end waits for a later run.
    if (this.#restart !== undefined) return this.#decideRestart(this.#restart);
    return this.#decideSuspension() ?? (this.#handler === 'running' ? DO_NOTHING : FINISH);
  }

  /** Finds a reason to stop instead of suspending the message or continuing as new. */
  #findStop(): Decision | undefined {
    const { hooks, failures } = this.#facts;
    if (hooks.must_stop && (this.#pending_count > 0 || this.#restart !== undefined)) return { to: 'stop_for_undos' };
    if (this.barrier === undefined) return undefined;
    // The barrier would fail with a refused spawn, and a `catch` could compensate for children that a later run sends.
    const errors = failures.unawaited().map(({ error }) => error);
    const refusal = errors.find(isRefusedSpawn);
    return refusal && { to: 'fail_run', error: refusal };
  }

  /** `continueAsNew` fails where a return would count as thrown. */
  #decideRestart(restart: Restart): Decision {
    const problem = this.#findProblem(restart.call.earlier_failures);
    if (problem !== undefined) return { to: 'fail_restart', error: problem.error };
    return this.#decideSuspension() ?? { to: 'continue_as_new', restart };
  }

  /** Returns undefined if no pending call needs a suspension. */
  #decideSuspension(): Decision | undefined {
    const { waits, rules, reaction } = this.#facts;
    const asked = waits.select(this.is_ending);
    const [first] = asked;
    if (first === undefined) return undefined;
    const hidden = first.wait && rules.findFailureBeside(first.call);
    if (hidden !== undefined) return { to: 'fail_wait', wait: first, error: hidden.error };
    return reaction.is_running ? DO_NOTHING : { to: 'suspend', asked, first };
  }

  #hasHandlerFailed(): boolean {
    return this.#handler === 'thrown' || (this.#handler === 'returned' && this.findProblemOfReturn() !== undefined);
  }

  /** Finds a failure or a wait that the handler has missed before it returned. The return then counts as thrown. */
  findProblemOfReturn(): Problem | undefined {
    return this.#findProblem(this.#failures_at_return);
  }

  /** The handler cannot have seen a later failure, even if something awaits it, such as a callback of `forEach`. */
  #findProblem(earlier_failures: number): Problem | undefined {
    const { failures, rules, stop, waits } = this.#facts;
    const is_return = this.#restart === undefined;
    // An abort has come too late if it has stopped only the loser of a race, and no further run follows.
    const isHarmless = (call: Call) =>
      (is_return && call.earlier_values < this.#values) || failures.hasSeenAbort(earlier_failures);
    // A child that has lost a race may still be running, so its failure must not count either.
    const later = failures
      .since(earlier_failures)
      .filter(({ call, error }) => !(isAbortError(error) && isHarmless(call)))
      .find((each) => !each.is_recorded || each.call.kind !== 'invoke');
    const unseen = failures.unawaited().find((each) => stop.error === undefined || !isKept(each)) ?? later;
    if (unseen !== undefined || stop.error !== undefined) return unseen;
    const pending = waits.all.map(({ call }) => call);
    return rules.findSkipped(pending, is_return ? 'returned' : 'called continueAsNew');
  }
}

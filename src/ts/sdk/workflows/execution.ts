/** One run of a workflow's handler: it skips the recorded steps, and ends the lease only while no step is running. */

import { AsyncLocalStorage } from 'node:async_hooks';
import { Backoff, type BackoffLimits } from '../../common/backoff.js';
import { FrameKind } from '../../common/stream_frames.js';
import { errorMessage } from '../../errors.js';
import { now } from '../clock.js';
import { argumentError, asPhxQueueError, PhxQueueError } from '../errors.js';
import type { Session } from '../session.js';
import { ConditionVariable, endOfTurn, pause } from '../waiting.js';
import type { StepJson } from '../wire.js';
import type { Lease } from '../working/lease.js';
import { checkName } from './values.js';

const CALL_KINDS = { steps: FrameKind.STEP, suspend: FrameKind.SUSPEND, spawn: FrameKind.SPAWN };
/** A call that is refused for lack of space is repeated with these pauses, for this long. */
const FULL_BACKOFF: BackoffLimits = { first_ms: 5, longest_ms: 200 };
const FULL_MS_MAX = 2_000;
/** The message is then postponed for one to three times this long. */
const FULL_DELAY_MS = 1_000;
/** The most requests of one message at a time. Over HTTP, each needs a connection. */
const REQUESTS_MAX = 64;

/** Identifies the `run` or `spawn` from whose code a call comes. It is a symbol, because timers and sockets retain it. */
const current_step = new AsyncLocalStorage<symbol>();

/** The message whose steps run. */
export interface StepSource {
  readonly session: Session;
  readonly queue: string;
  readonly group: string;
  readonly id: string;
  /** Reports an error to the worker, if the message has one. */
  readonly onFailure: ((error: unknown) => void) | undefined;
}

/** The fields of the replies of the routes `steps`, `spawn` and `suspend`. */
type StepReply = Readonly<{ value?: string; count?: number; suspended?: boolean }>;

/** Does the work of a step that is not recorded yet, and resolves to the value of its new entry. */
type Perform = () => Promise<string | undefined>;

/** A promise that knows whether anything awaits it. That tells a handled failure from one that the handler missed. */
class StepPromise<Value> extends Promise<Value> {
  static override readonly [Symbol.species] = Promise;
  is_awaited = false;

  // biome-ignore lint/suspicious/noThenProperty: `await`, `catch` and `Promise.all` all call this method
  override then<A = Value, B = never>(
    onValue?: ((value: Value) => A | PromiseLike<A>) | null,
    onError?: ((error: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    this.is_awaited = true;
    return super.then(onValue, onError);
  }
}

/** Schedules the steps of one delivery. */
export class Execution {
  readonly source: StepSource;
  /** Whether this delivery has added an entry, which resets the message's attempts. */
  has_recorded = false;
  readonly #lease: Lease;
  readonly #journal: ReadonlyMap<string, StepJson>;
  readonly #used_names = new Set<string>();
  readonly #changes = new ConditionVariable();
  /** The calls of `run` and `spawn` in progress. */
  readonly #running = new Set<symbol>();
  /** The calls of any kind that have not ended, and those that have failed. */
  readonly #open = new Set<StepPromise<unknown>>();
  readonly #failed: { readonly call: StepPromise<unknown>; readonly name: string; readonly error: unknown }[] = [];
  /** The requests in progress, and the functions that start the further ones. */
  #requests = 0;
  readonly #queued_requests: (() => void)[] = [];
  /** The last of the spawns in progress. They run one after another, so that every attempt gives the same indexes. */
  #last_spawn: Promise<unknown> | undefined;
  /** The name of the wait in progress, and the promise of the latest wait. */
  #waiting: string | undefined;
  #wait_call: StepPromise<unknown> | undefined;
  #has_ended = false;
  /** Set once `end` has allowed the ack. A later wait cannot fail the attempt, so it is only reported. */
  #has_succeeded = false;
  /** A wait that was in progress when the handler ended, or that began afterwards. */
  #skipped_wait: string | undefined;
  /** Set once the handler has passed a wait without awaiting it. No further step starts. */
  #missing_await: PhxQueueError | undefined;
  /** Reports that the handler has continued after its suspension. */
  #reportLate: ((cause?: unknown) => void) | undefined;
  /** Set once the message is suspended, or is to be postponed for lack of space. No further step starts. */
  #stop: PhxQueueError | undefined;

  constructor(source: StepSource, lease: Lease) {
    this.source = source;
    this.#lease = lease;
    this.#journal = new Map(lease.json.steps?.map((entry) => [entry.name, entry]));
  }

  /** The name of the running step whose code reads this, if there is one. */
  get calling_step(): string | undefined {
    const step = current_step.getStore();
    return step !== undefined && this.#running.has(step) ? step.description : undefined;
  }

  /** Whether the handler has called a step. Merely reading `message.step` does not make it a workflow. */
  get has_steps(): boolean {
    return this.#used_names.size > 0;
  }

  /** Starts a step, and returns the promise that the handler gets. */
  start<Value>(name: string, kind: StepJson['kind'], perform: Perform, read: (text?: string) => Value): Promise<Value> {
    const [is_nested, earlier_wait] = [this.calling_step !== undefined, this.#waiting];
    const call = new StepPromise<Value>((resolve, reject) => {
      const onError = async (error: unknown): Promise<void> => {
        const is_stopped = error instanceof PhxQueueError && error === this.#stop;
        // This keeps the rejection from ending the process, without counting as an `await`.
        if (this.#lease.is_kept || is_stopped) void Promise.prototype.then.call(call, undefined, () => undefined);
        // The outer step gets the error of a nested one.
        if (is_nested && (call.is_awaited || is_stopped)) return reject(error);
        if (is_stopped) await this.#giveBack(error);
        else this.#failed.push({ call, name, error });
        // A transaction, a batch and a caller of `receive` cannot be left waiting for ever.
        if (!is_stopped || !this.#lease.is_kept || this.#lease.cannot_wait_in !== undefined) reject(error);
        else this.#lease.onSuspended?.(undefined);
      };
      void this.#valueOf(name, kind, perform, is_nested)
        .then(read)
        .then(resolve, onError)
        .then(() => {
          this.#open.delete(call);
          this.#changes.notify();
        });
    });
    this.#open.add(call);
    if (this.#waiting !== earlier_wait) this.#wait_call = call;
    return call;
  }

  /** Suspends the message once the running steps are recorded. Resolves to the wait's value if it is already over. */
  async wait(name: string, what: 'time' | 'signal' | 'children', timeout_ms?: number): Promise<string | undefined> {
    if (this.#waiting !== undefined) {
      const problem = `a handler waits for one thing at a time, but "${name}" began during "${this.#waiting}"`;
      throw argumentError(`${problem}: await each wait, and limit it with timeoutMs`);
    }
    this.#waiting = name;
    const earlier_failures = this.#failed.length;
    try {
      await endOfTurn();
      await this.#untilEmpty(this.#running);
      if (this.#has_ended) {
        this.#skipped_wait = name;
        if (this.#has_succeeded) this.source.onFailure?.(skippedWaitError(name));
        if (this.#wait_call !== undefined) this.#open.delete(this.#wait_call);
        // The wait must not hold the message, and a rejection could reach a promise that the handler no longer awaits.
        return new Promise(() => undefined);
      }
      this.#checkMayStart();
      // The signal or the children may depend on a failed step, so a suspension could hide its error for ever. A handler
      // that has caught the error looks like one that is still in a `finally` block.
      const failure = this.#failed.find(({ call }, at) => !call.is_awaited || at >= earlier_failures);
      if (failure?.call.is_awaited === false) throw failure.error;
      if (failure !== undefined) {
        const problem = `step "${name}" cannot wait beside the failed step "${failure.name}"`;
        throw argumentError(`${problem} (${errorMessage(failure.error)}): catch errors inside a step`, failure.error);
      }
      this.#lease.is_suspending = true;
      const { suspended, value } = await this.request('suspend', { name, for: what, timeout_ms });
      if (!suspended) return value;
      this.#lease.noteSuspended();
      this.#reportLate = (cause) => {
        this.#reportLate = undefined;
        const problem = `the handler has continued while its message waits at step "${name}"`;
        this.source.onFailure?.(argumentError(`${problem}: await the wait, and do not race it`, cause));
      };
      const report = (cause?: unknown): void => this.#reportLate?.(cause);
      Promise.resolve(this.#lease.handling).then(() => report(), report);
      this.#stop = new PhxQueueError('suspended', `the message waits at step "${name}", and will be delivered again`);
      throw this.#stop;
    } finally {
      this.#waiting = undefined;
      this.#lease.is_suspending = false;
      this.#changes.notify();
    }
  }

  /** Calls a route that adds to the journal. */
  async request(route: 'steps' | 'spawn' | 'suspend', fields: object): Promise<StepReply> {
    const is_queued = ++this.#requests > REQUESTS_MAX;
    try {
      if (is_queued) await new Promise<void>((start) => this.#queued_requests.push(start));
      if (is_queued && this.#lease.abort_reason !== undefined) throw this.#lease.abort_reason;
      return await this.#post(route, fields);
    } finally {
      this.#requests -= 1;
      this.#queued_requests.shift()?.();
    }
  }

  async #post(route: keyof typeof CALL_KINDS, fields: object): Promise<StepReply> {
    const { session, queue } = this.source;
    const options = { body: { receipt: this.#lease.json.receipt, ...fields }, repeatable: true };
    const [backoff, until_ms] = [new Backoff(FULL_BACKOFF), now() + FULL_MS_MAX];
    for (;;) {
      this.#checkNotSettled();
      try {
        return await session.call<StepReply>({ kind: CALL_KINDS[route], queue }, options);
      } catch (caught) {
        const error = asPhxQueueError(caught);
        if (error.code === 'lease_lost') {
          this.#checkNotSettled();
          this.#lease.abort(error);
        }
        if (error.code === 'route_not_found') {
          throw new PhxQueueError(error.code, 'the server is too old for workflows: upgrade it', error);
        }
        if (error.code !== 'queue_full' && error.code !== 'store_full') throw error;
        if (now() >= until_ms || this.#stop !== undefined) {
          this.#stop ??= new PhxQueueError('suspended', `the message is postponed: ${error.message}`, { cause: error });
          throw this.#stop;
        }
      }
      await pause(backoff.next());
    }
  }

  /** Lets the steps finish that a handler has left behind. It throws if the ack would skip a failure or a wait. */
  async end(ending: 'returned' | 'threw'): Promise<void> {
    this.#has_ended = true;
    this.#skipped_wait = this.#waiting;
    const earlier_failures = this.#failed.length;
    await this.#untilEmpty(this.#open);
    if (ending === 'threw') return;
    // The handler cannot have seen a later failure, even if something awaits it, such as a callback of `forEach`.
    const unseen = this.#failed.find(({ call }, at) => !call.is_awaited || at >= earlier_failures);
    if (unseen !== undefined) throw unseen.error;
    if (this.#stop !== undefined) return;
    if (this.#skipped_wait !== undefined) throw skippedWaitError(this.#skipped_wait);
    this.#has_succeeded = true;
  }

  async #valueOf(name: string, kind: StepJson['kind'], perform: Perform, is_nested: boolean): ReturnType<Perform> {
    checkName(kind === 'signal' ? kind : 'step', name);
    const is_wait = kind !== 'run' && kind !== 'spawn';
    const place = is_nested && kind !== 'run' ? 'another step' : is_wait ? this.#lease.cannot_wait_in : undefined;
    if (place !== undefined) throw argumentError(`step "${name}" cannot ${is_wait ? 'wait' : 'spawn'} inside ${place}`);
    if (this.#lease.has_inbox_row) {
      throw argumentError(`step "${name}" cannot follow inbox.once outside a step: call inbox.once inside step.run`);
    }
    this.#reportLate?.();
    if (this.#used_names.has(name)) {
      throw argumentError(`the handler has used the step name "${name}" twice: in a loop, add the index to the name`);
    }
    this.#used_names.add(name);
    const entry = this.#journal.get(name);
    if (entry?.kind === kind) return entry.value;
    if (entry !== undefined) throw argumentError(`step "${name}" is recorded as a ${entry.kind}: rename the ${kind}`);
    const value = await (is_wait ? perform() : this.#run(name, kind, perform));
    this.has_recorded = true;
    return value;
  }

  async #run(name: string, kind: 'run' | 'spawn', perform: Perform): ReturnType<Perform> {
    // A step that started during a suspension could not be recorded.
    if (this.#lease.is_suspending) await this.#changes.until(() => !this.#lease.is_suspending);
    this.#checkMayStart();
    const step = Symbol(name);
    this.#running.add(step);
    try {
      const begin = this.#waiting === undefined ? perform : this.#besideWait(this.#waiting, perform);
      return await current_step.run(step, kind === 'spawn' ? () => this.#spawn(begin) : begin);
    } finally {
      this.#running.delete(step);
      this.#changes.notify();
    }
  }

  /** A payment must not pass the wait for its approval because that lacks its `await`. */
  #besideWait(wait: string, perform: Perform): Perform {
    return async () => {
      await endOfTurn();
      if (this.#wait_call?.is_awaited === false && this.#waiting === wait) {
        this.#missing_await ??= argumentError(`step "${wait}" lacks its await: await it before the next step`);
      }
      this.#checkMayStart();
      return perform();
    };
  }

  #spawn(perform: Perform): ReturnType<Perform> {
    const spawn = (this.#last_spawn?.then(perform) ?? perform()).finally(() => {
      if (this.#last_spawn === spawn) this.#last_spawn = undefined;
    });
    this.#last_spawn = spawn;
    return spawn;
  }

  /** Postpones a message that has not been suspended, after its running steps. That counts no attempt. */
  async #giveBack({ message: error }: PhxQueueError): Promise<void> {
    await this.#untilEmpty(this.#running);
    const { session, queue, id } = this.source;
    if (this.#lease.settlement === undefined) session.logger.warn({ queue, id, error }, 'no space for a step');
    const delay_ms = Math.round(FULL_DELAY_MS * (1 + 2 * Math.random()));
    // A worker repeats and reports a failed release. Otherwise the lease expires.
    await this.#lease.finish('release', { delay_ms }).catch(() => undefined);
  }

  /** The end of one step often starts the next one in the same turn of the event loop. */
  async #untilEmpty(steps: { readonly size: number }): Promise<void> {
    while (steps.size > 0) {
      await this.#changes.until(() => steps.size === 0);
      await endOfTurn();
    }
  }

  #checkMayStart(): void {
    const reason = this.#stop ?? this.#lease.abort_reason ?? this.#missing_await;
    if (reason !== undefined) throw reason;
    this.#checkNotSettled();
  }

  #checkNotSettled(): void {
    const { settlement, abort_reason, may_ack } = this.#lease;
    // Even after a nack that has failed, the step has not done its work, and must not be recorded.
    if (!may_ack) throw abort_reason ?? new PhxQueueError('suspended', 'the message is given back, so its steps stop');
    if (settlement === undefined) return;
    throw abort_reason ?? new PhxQueueError('lease_lost', `${settlement}() has already ended the lease`);
  }
}

function skippedWaitError(name: string): PhxQueueError {
  const remedy = 'await it, and limit it with timeoutMs instead of a race';
  return argumentError(`the handler has returned before its wait "${name}" ended: ${remedy}`);
}

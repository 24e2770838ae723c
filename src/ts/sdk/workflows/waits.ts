/** The calls for which a message may be suspended: its wait, the backoffs of its steps, and its invoked children. */
import { startTimer, stopTimer } from '../base/clock.js';
import { PhxQueueError } from '../base/errors.js';
import { PENDING_STEPS_MAX } from '../base/limits.js';
import type { Call } from './call.js';
import type { EntryJson } from './journal.js';
import type { WriteReply } from './journal_writer.js';

/** The fields of a request to suspend that describe a sleep, a wait for signals or a join. */
export interface WaitFields {
  readonly for: 'time' | 'signal' | 'any_signal' | 'children';
  readonly timeout_ms?: number | undefined;
  readonly until?: string;
  readonly signals?: readonly string[];
  readonly spawn?: string | undefined;
  readonly must_succeed?: true | undefined;
}

/** A call that waits. It has `wait` if the handler has asked for that, `attempt` in a backoff, and neither for a child. */
export interface Pending {
  readonly call: Call;
  readonly wait?: WaitFields;
  /** The number of the step's failed attempts. */
  readonly attempt?: number;
  readonly timer?: NodeJS.Timeout | undefined;
  readonly resolve: (entry: EntryJson) => void;
  readonly reject: (error: unknown) => void;
}

/** The pending calls of one run. */
export class Waits {
  readonly #pending = new Map<string, Pending>();
  readonly #started = new WeakSet<Pending>();
  /** The pending sleeps, joins and waits for signals. There are several only if a failure has interrupted one. */
  #waits: Pending[] = [];
  readonly #onWake: (call: Call) => void;

  /** `onWake` is called when a call stops being pending, whether its wait is over or has failed. */
  constructor(onWake: (call: Call) => void) {
    this.#onWake = onWake;
  }

  get size(): number {
    return this.#pending.size;
  }

  /** The latest sleep, join or wait for signals. */
  get wait(): Pending | undefined {
    return this.#waits.at(-1);
  }

  /** The pending calls, oldest first. */
  get all(): Pending[] {
    return [...this.#pending.values()];
  }

  /** Resolves to the entry of a sleep, a join or a wait for signals. Without `wait`, the call awaits its child. */
  untilFinished(call: Call, wait?: WaitFields): Promise<EntryJson> {
    return new Promise((resolve, reject) => {
      const pending = { call, resolve, reject, ...(wait && { wait }) };
      this.#pending.set(call.name, pending);
      if (wait !== undefined) this.#waits.push(pending);
    });
  }

  /** Resolves once the server says that a step's backoff is over, or after `delay_ms` if the run lasts that long. */
  untilDue(call: Call, attempt: number, delay_ms: number): Promise<void> {
    return new Promise((resolve, reject) => {
      const timer = startTimer(() => this.#take(call.name)?.resolve(call), delay_ms);
      this.#pending.set(call.name, { call, attempt, timer, resolve: () => resolve(), reject });
    });
  }

  /** Returns the present wait if it has a duration, but only once. */
  takeUnstarted(): Pending | undefined {
    const { wait } = this;
    if (wait?.wait?.timeout_ms === undefined || this.#started.has(wait)) return undefined;
    this.#started.add(wait);
    return wait;
  }

  /** Makes a pending call fail. */
  fail({ call }: Pending, error: unknown): void {
    this.#take(call.name)?.reject(error);
  }

  /** Stops the timers of the backoffs, because the run is over. */
  stopTimers(): void {
    for (const { timer } of this.#pending.values()) stopTimer(timer);
  }

  /** Selects the calls for a request to suspend. A handler that has ended needs only its unfinished actions. */
  select(has_ended: boolean): Pending[] {
    const others = this.all.filter(({ wait }) => wait === undefined);
    const backoffs = others.filter(({ attempt }) => attempt !== undefined);
    const children = has_ended ? [] : others.filter(({ attempt }) => attempt === undefined);
    const wait = has_ended ? [] : this.#waits.slice(-1);
    return [...wait, ...[...backoffs, ...children].slice(0, PENDING_STEPS_MAX)];
  }

  /** Resolves the calls that are over, after a request for `asked` has not suspended the message. */
  apply(asked: readonly Pending[], { steps, due, value, index, abort_requested }: WriteReply): void {
    const [{ call, wait } = {}, second] = asked;
    if (call !== undefined && wait !== undefined && wait.for !== 'any_signal' && second === undefined) {
      const has_ended = !abort_requested || index !== undefined;
      if (has_ended) this.#take(call.name)?.resolve({ name: call.name, kind: call.kind, value, index });
      return;
    }
    if (!steps?.length && !due?.length && !abort_requested) {
      throw new PhxQueueError('bad_reply', 'the server has neither suspended the message nor ended a wait');
    }
    for (const entry of steps ?? []) this.#take(entry.name)?.resolve(entry);
    for (const name of due ?? []) this.#take(name)?.resolve({ name, kind: 'retry' });
  }

  #take(name: string): Pending | undefined {
    const pending = this.#pending.get(name);
    this.#pending.delete(name);
    if (pending?.wait !== undefined) this.#waits = this.#waits.filter((each) => each !== pending);
    stopTimer(pending?.timer);
    if (pending !== undefined) this.#onWake(pending.call);
    return pending;
  }
}

/** The fields of the request that suspends a message for these calls. */
export function toSuspension(asked: readonly Pending[]): object {
  const first = asked.find(({ wait }) => wait !== undefined);
  const pending = asked.filter((each) => each !== first).map(({ call, attempt }) => ({ name: call.name, attempt }));
  return { name: first?.call.name, pending: pending.length > 0 ? pending : undefined, ...first?.wait };
}

/** Calls the store of the same process as functions, with the time limits and the cancellation of an RPC call. */
import { startTimer } from '../../common/timers.js';
import { REQUESTS_MS_MAX, TurnBudget } from '../../common/turn_budget.js';
import { assert, PhxError } from '../../errors.js';
import type { Addr, Init, QueueTarget } from '../../protocol/messages.js';
import { QueueError } from '../../protocol/queues/errors.js';
import type { QueueMethod, RequestOf, ResponseOf } from '../../protocol/queues/methods.js';

/** The response of a method, its failure, or the return code with which the store has refused the call. */
export type DirectAnswer<Method extends QueueMethod> = ResponseOf<Method> | QueueError | number;

/** The store that runs on the caller's thread. */
export interface OwnStore {
  readonly address: Addr;
  /** Whether this replica is the master of a partition. */
  leads(target: Pick<QueueTarget, 'store_id' | 'queue_id'>): boolean;
  /**
   * Starts a method, and calls `onAnswer` later. The request's bytes must not change afterwards, and neither may those
   * of the response. `leave` tells the method that its caller no longer waits.
   */
  call<Method extends QueueMethod>(
    method: Method,
    request: Init<RequestOf<Method>>,
    onAnswer: (answer: DirectAnswer<Method>) => void,
  ): { leave(): void };
}

interface Call {
  /** By `performance.now()`. */
  readonly until_ms: number;
  readonly giveUp: (error: PhxError) => void;
}

/** The functions that start the waiting calls of one queue. The iterator finds the oldest in constant time. */
interface Waiting {
  readonly starts: Set<() => void>;
  readonly oldest: Iterator<() => void>;
}

/** The shortest time between two searches for overdue calls. */
const CHECK_MS_MIN = 10;

/**
 * The calls of one client to its own store. They share one timer. Many calls need no I/O, so without a budget, a burst
 * or a loop of them would keep the event loop from running.
 */
export class DirectCalls {
  readonly #ownStore: () => OwnStore | undefined;
  readonly #budget: TurnBudget;
  readonly #calls = new Set<Call>();
  /** By `queue_uid`. The queues take turns, so that a burst for one does not hold up the others. */
  readonly #waiting = new Map<number | undefined, Waiting>();
  #timer: NodeJS.Timeout | undefined;
  #timer_at_ms = Number.POSITIVE_INFINITY;
  #is_closed = false;

  constructor(ownStore: () => OwnStore | undefined, budget: TurnBudget = new TurnBudget(REQUESTS_MS_MAX)) {
    this.#ownStore = ownStore;
    this.#budget = budget;
  }

  /** Returns the store if it is the master of a partition. */
  masterOf(target: Pick<QueueTarget, 'store_id' | 'queue_id'>): OwnStore | undefined {
    const store = this.#ownStore();
    return !this.#is_closed && store?.leads(target) ? store : undefined;
  }

  /** Resolves to `unavailable` after `timeout_ms`. Rejects with PhxError ABORTED or CLOSED. */
  call<Method extends QueueMethod>(
    store: OwnStore,
    method: Method,
    request: Init<RequestOf<Method>>,
    timeout_ms: number,
    signal: AbortSignal | undefined,
  ): Promise<DirectAnswer<Method>> {
    return new Promise((resolve, reject) => {
      let caller: { leave(): void } | undefined;
      const forget = (): void => {
        this.#calls.delete(call);
        signal?.removeEventListener('abort', onAbort);
      };
      const giveUp = (error: PhxError): void => {
        forget();
        caller?.leave();
        if (error instanceof QueueError) resolve(error);
        else reject(error);
      };
      const onAbort = (): void => giveUp(new PhxError('ABORTED', `the ${method} call was aborted`));
      const call = { until_ms: performance.now() + timeout_ms, giveUp };
      const start = (): void => {
        if (!this.#calls.has(call)) return;
        caller = store.call(method, request, (answer) => {
          forget();
          resolve(answer);
        });
      };
      this.#calls.add(call);
      signal?.addEventListener('abort', onAbort);
      if (call.until_ms < this.#timer_at_ms) this.#checkAt(call.until_ms);
      if (this.#budget.hasTime()) start();
      else this.#defer(request.target?.queue_uid, start);
    });
  }

  /** Ends the calls in progress as if their time had passed, because the store has lost its majority. */
  abandon(): void {
    for (const { giveUp } of this.#calls) giveUp(noReply());
  }

  /** Fails the calls in progress with CLOSED. */
  close(): void {
    this.#is_closed = true;
    clearTimeout(this.#timer);
    for (const { giveUp } of this.#calls) giveUp(new PhxError('CLOSED', 'the queue client is closed'));
  }

  #defer(queue_uid: number | undefined, start: () => void): void {
    const starts = this.#waiting.get(queue_uid)?.starts ?? new Set();
    if (starts.size === 0) this.#waiting.set(queue_uid, { starts, oldest: starts.values() });
    starts.add(start);
    this.#budget.defer(this.#startNext);
  }

  readonly #startNext = (): void => {
    const [first] = this.#waiting;
    assert(first !== undefined, 'each task of the budget has a waiting call');
    const [queue_uid, waiting] = first;
    const start = waiting.oldest.next().value;
    waiting.starts.delete(start);
    this.#waiting.delete(queue_uid);
    if (waiting.starts.size > 0) this.#waiting.set(queue_uid, waiting);
    start();
  };

  #checkAt(at_ms: number): void {
    clearTimeout(this.#timer);
    this.#timer_at_ms = at_ms;
    this.#timer = startTimer(this.#check, Math.ceil(at_ms - performance.now()))?.unref();
  }

  readonly #check = (): void => {
    const now_ms = performance.now();
    let next_ms = Number.POSITIVE_INFINITY;
    for (const { until_ms, giveUp } of this.#calls) {
      // A timer may fire one millisecond early.
      if (until_ms - 1 > now_ms) next_ms = Math.min(next_ms, until_ms);
      else giveUp(noReply());
    }
    this.#checkAt(Math.max(next_ms, now_ms + CHECK_MS_MIN));
  };
}

function noReply(): QueueError {
  return new QueueError('unavailable', "this node's store has not replied in time", true);
}

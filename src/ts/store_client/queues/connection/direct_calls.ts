/** Calls the store of the same process as functions, with the time limits and the cancellation of an RPC call. */

import { REQUESTS_MS_MAX, TurnBudget } from '../../../common/throttling/turn_budget.js';
import type { Environment } from '../../../common/time/environment.js';
import { TIMER_MS_MAX } from '../../../common/time/timers.js';
import { assert, PhxError } from '../../../errors.js';
import type {
  Addr,
  Init,
  LeaseRequest,
  LeaseResponse,
  QueueTarget,
  SettleRequest,
} from '../../../protocol/messages.js';
import { QueueError } from '../../../protocol/queues/errors.js';
import type { QueueMethod, RequestOf, ResponseOf } from '../../../protocol/queues/methods.js';

/** The response of a method, its failure, or the return code with which the store has refused the call. */
export type DirectAnswer<Method extends QueueMethod> = ResponseOf<Method> | QueueError | number;

/** Limits the calls that start in one turn of the event loop. */
export type CallBudget = Pick<TurnBudget, 'hasTime' | 'defer'>;

/** A worker that has raised its limit within this time has just settled a message, and need not confirm the next. */
export const PRESENT_MS = 50;

/** A worker's credit at the master of one partition. */
export interface MasterSubscription {
  start(): void;
  /** Takes the number of messages that it may deliver in all. */
  raise(limit: number): void;
  /** Reports that a delivery has left with this many messages. The next one follows only then. */
  resume(delivered: number): void;
  /** Ends the subscription, after the delivery of a lease that is in progress. */
  cancel(): void;
  /** Reports that the worker has got these leases. */
  confirm(leases: readonly number[]): void;
}

/** Ends a subscription that may have leases under its next request ids. Its worker finds them by resuming. */
export class LostDeliveriesError extends QueueError {
  constructor() {
    super('unavailable', 'the master has failed, and may have leased messages', true);
  }
}

/** Takes what a `MasterSubscription` delivers. Neither function may throw. */
export interface MasterRecipient {
  /** `limit` is the one under which the messages were leased, and the reply's `waited_ms` counts from its arrival. */
  onDelivery(reply: LeaseResponse, limit: number): void;
  /** Gets the failure or the return code that has ended the subscription, if any. The next request id may then have leases. */
  onEnd(failure: QueueError | number | undefined): void;
}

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
  /** Returns a subscription whose first limit is `max`, or undefined if the store takes no further request. */
  subscribe(request: Init<LeaseRequest>, recipient: MasterRecipient): MasterSubscription | undefined;
}

interface Call {
  /** By the monotonic clock. */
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
  readonly #environment: Environment;
  readonly #budget: CallBudget;
  readonly #calls = new Set<Call>();
  /** By `queue_uid`. The queues take turns, so that a burst for one does not delay the others. */
  readonly #waiting = new Map<number | undefined, Waiting>();
  #cancelTimer: (() => void) | undefined;
  #timer_at_ms = Number.POSITIVE_INFINITY;
  #is_closed = false;

  constructor(
    ownStore: () => OwnStore | undefined,
    environment: Environment,
    budget: CallBudget = new TurnBudget(REQUESTS_MS_MAX),
  ) {
    this.#environment = environment;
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
      const call = { until_ms: this.#environment.monotonic_ms() + timeout_ms, giveUp };
      const begin = (): void => {
        if (!this.#calls.has(call)) return;
        caller = store.call(method, request, (answer) => {
          forget();
          resolve(answer);
        });
      };
      this.#calls.add(call);
      signal?.addEventListener('abort', onAbort);
      if (call.until_ms < this.#timer_at_ms) this.#checkAt(call.until_ms);
      if (!isPaced(method, request) || this.#budget.hasTime()) begin();
      else this.#defer(request.target?.queue_uid, begin);
    });
  }

  /** Ends the calls in progress as if their time had passed, because the store has lost its majority. */
  abandon(): void {
    for (const { giveUp } of this.#calls) giveUp(noReply());
  }

  /** Fails the calls in progress with CLOSED. */
  close(): void {
    this.#is_closed = true;
    this.#cancelTimer?.();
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
    this.#cancelTimer?.();
    this.#timer_at_ms = at_ms;
    const wait_ms = Math.max(0, Math.ceil(at_ms - this.#environment.monotonic_ms()));
    this.#cancelTimer = wait_ms > TIMER_MS_MAX ? undefined : this.#environment.after(wait_ms, this.#check);
  }

  readonly #check = (): void => {
    const now_ms = this.#environment.monotonic_ms();
    let next_ms = Number.POSITIVE_INFINITY;
    for (const { until_ms, giveUp } of this.#calls) {
      // A timer may fire one millisecond early.
      if (until_ms - 1 > now_ms) next_ms = Math.min(next_ms, until_ms);
      else giveUp(noReply());
    }
    this.#checkAt(Math.max(next_ms, now_ms + CHECK_MS_MIN));
  };
}

/**
 * A settlement without sends starts at once, so that settlements keep their order, and share a commit with the lease for
 * the credit behind them. It is little work, and the gateway paces the input that carries it.
 */
function isPaced(method: QueueMethod, request: object): boolean {
  return method !== 'Settle' || Boolean((request as Init<SettleRequest>).sends?.length);
}

function noReply(): QueueError {
  return new QueueError('unavailable', "this node's store has not replied in time", true);
}

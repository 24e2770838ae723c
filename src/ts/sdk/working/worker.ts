/** The loop behind `Queue.work`: receive, call the handler, settle. */
import { inspect } from 'node:util';
import { Backoff, type BackoffLimits, pause } from '../../common/backoff.js';
import { timeoutOption } from '../../common/option_check.js';
import { startTimer } from '../../common/timers.js';
import type { DecodedBody } from '../body.js';
import { closedError, NonRetryableError } from '../errors.js';
import { queue_events } from '../events.js';
import { BATCH_MESSAGES_MAX, REASON_LENGTH_MAX } from '../limits.js';
import { releaseAll } from '../link.js';
import { newWorkerName, type Session } from '../session.js';
import { endOfTurn, onAbort } from '../waiting.js';
import type { MessageJson } from '../wire.js';
import type { Isolated } from './isolation.js';
import type { Lease } from './lease.js';
import { type Held, LeaseKeeper } from './lease_keeper.js';
import { Message } from './message.js';
import type { CloseOptions, MessageHandler, Worker, WorkOptions } from './worker_options.js';

/** The duration of a long poll. It is below the idle timeouts of common proxies. */
const POLL_MS = 20_000;
/** The least time between empty receives, in case a server or proxy ends long polls at once. */
const EMPTY_POLL_MS_MIN = 50;
const HANDLER_TIMEOUT_MS = 15 * 60_000;
/** The pauses after failed receives. */
const RECEIVE_BACKOFF: BackoffLimits = { first_ms: 250, longest_ms: 5_000 };

/** The queue of a worker. */
export interface WorkSource<Body> {
  readonly session: Session;
  readonly queue: string;
  readonly decode: (json: MessageJson) => DecodedBody<Body> | Promise<DecodedBody<Body>>;
}

/** Leases only as many messages as it can start, so that it holds none that another worker could handle. */
export class QueueWorker<Body> implements Worker, Isolated {
  readonly #source: WorkSource<Body>;
  readonly #handler: MessageHandler<Body>;
  readonly #options: WorkOptions<Body>;
  readonly #keeper: LeaseKeeper;
  readonly #name = newWorkerName();
  readonly #closing = new AbortController();
  readonly #done: Promise<void>;
  /** Ends the receive in progress. */
  #poll = new AbortController();
  #is_receiving = false;
  /** The messages whose handlers have ended, but whose settlements the server has not confirmed. */
  #settling = 0;

  constructor(source: WorkSource<Body>, handler: MessageHandler<Body>, options: WorkOptions<Body>) {
    this.#source = source;
    this.#handler = handler;
    this.#options = options;
    this.#keeper = new LeaseKeeper(timeoutOption('timeoutMs', options.timeoutMs, HANDLER_TIMEOUT_MS));
    this.#done = this.#run();
  }

  get is_idle(): boolean {
    return !this.#is_receiving && this.#unsettled === 0;
  }

  get #unsettled(): number {
    return this.#keeper.held.size + this.#settling;
  }

  /** A handler's slot is free before its ack is confirmed, so the ack and the next receive travel at the same time. */
  get #free_slots(): number {
    const { concurrency = 1 } = this.#options;
    return Math.min(concurrency - this.#keeper.held.size, 2 * concurrency - this.#unsettled, BATCH_MESSAGES_MAX);
  }

  stopReceiving(): void {
    this.#poll.abort();
    this.#poll = new AbortController();
  }

  async close({ timeoutMs = Number.POSITIVE_INFINITY }: CloseOptions = {}): Promise<void> {
    this.#closing.abort();
    this.stopReceiving();
    this.#source.session.isolation.changes.notify();
    const timer = startTimer(() => {
      for (const { interrupt } of this.#keeper.held) interrupt?.(closedError());
    }, timeoutMs);
    await this.#done;
    clearTimeout(timer);
  }

  async #run(): Promise<void> {
    const { isolation, workers } = this.#source.session;
    const { signal } = this.#options;
    const closing = this.#closing.signal;
    if (signal?.aborted) return;
    const forgetSignal = signal && onAbort(signal, () => void this.close());
    const backoff = new Backoff(RECEIVE_BACKOFF);
    const mayReceive = (): boolean => isolation.owner === undefined && this.#free_slots > 0;
    workers.add(this);
    isolation.workers.add(this);
    while (!closing.aborted) {
      await isolation.changes.until(() => closing.aborted || mayReceive());
      // Handlers that end in this turn add their slots to the same receive.
      await endOfTurn();
      if (closing.aborted || !mayReceive()) continue;
      if (await this.#receive()) backoff.reset();
      else await pause(backoff.next(), closing);
    }
    await isolation.changes.until(() => this.is_idle);
    this.#keeper.close();
    forgetSignal?.();
    workers.delete(this);
    isolation.workers.delete(this);
  }

  /** Leases messages and starts their handlers. Returns false after a failure. */
  async #receive(): Promise<boolean> {
    const { session, queue } = this.#source;
    const { group, leaseMs: lease_ms, perKey: per_key } = this.#options;
    const { signal } = this.#poll;
    const request = { group, max: this.#free_slots, wait_ms: POLL_MS, lease_ms, per_key, worker: this.#name };
    this.#is_receiving = true;
    try {
      const earliest_next_ms = performance.now() + EMPTY_POLL_MS_MIN;
      const leases = await session.link(queue).receive(request, signal);
      if (leases.length === 0) await pause(Math.max(0, earliest_next_ms - performance.now()), signal);
      if (signal.aborted) await releaseAll(leases);
      else if (leases[0]?.json.isolate) await this.#handleAlone(leases.map((lease) => this.#keeper.hold(lease)));
      else for (const run of this.#holdByKey(leases)) void this.#handleInOrder(run);
      return true;
    } catch (error) {
      if (!signal.aborted) this.#report(error);
      return signal.aborted;
    } finally {
      this.#is_receiving = false;
      session.isolation.changes.notify();
    }
  }

  #holdByKey(leases: readonly Lease[]): Iterable<Held[]> {
    const runs = new Map<unknown, Held[]>();
    for (const lease of leases) {
      const key = lease.json.key ?? lease;
      const held = this.#keeper.hold(lease);
      if (runs.get(key)?.push(held) === undefined) runs.set(key, [held]);
    }
    return runs.values();
  }

  async #handleAlone(run: readonly Held[]): Promise<void> {
    const { isolation } = this.#source.session;
    const isAlone = (): boolean => this.#unsettled === run.length && isolation.are_others_idle;
    isolation.begin(this);
    await isolation.changes.until(() => this.#closing.signal.aborted || isAlone());
    await this.#handleInOrder(run);
    await isolation.changes.until(() => this.#unsettled === 0);
    isolation.end();
  }

  /** Handles the messages of one key up to the first failure, and gives the rest back. */
  async #handleInOrder(run: readonly Held[]): Promise<void> {
    let may_continue = true;
    let previous: Promise<void> | undefined;
    for (const held of run) {
      const { lease } = held;
      may_continue &&= !this.#closing.signal.aborted && lease.abort_reason === undefined;
      if (may_continue) {
        const message = await this.#handle(held);
        may_continue = lease.settlement === 'ack' && lease.abort_reason === undefined;
        previous = this.#finish(held, message);
      } else {
        // A release must not overtake the nack before it, and fails harmlessly if the nack has withdrawn the message.
        void this.#finish(held, undefined, previous);
      }
    }
  }

  /** Calls the handler, and starts the settlement unless the handler has done that. It never rejects. */
  async #handle(held: Held): Promise<Message<Body>> {
    const { lease } = held;
    const decoding = this.#source.decode(lease.json);
    const decoded = decoding instanceof Promise ? await decoding : decoding;
    const message = new Message(lease, decoded);
    try {
      if (decoded.error !== undefined) throw decoded.error;
      this.#keeper.start(held);
      const result = this.#call(message);
      // A handler that has already returned needs no promises, which are a large part of a message's cost.
      if (result !== undefined) await untilInterrupted(held, result);
      if (lease.settlement === undefined) void lease.complete();
    } catch (error) {
      const is_abandoned = error === lease.abort_reason && lease.abort_reason?.code === 'closed';
      if (!is_abandoned) this.#report(error, message);
      const fields = {
        reason: describe(error).slice(0, REASON_LENGTH_MAX),
        dead: decoded.error !== undefined || isNonRetryable(error),
      };
      if (lease.settlement === undefined) void (is_abandoned ? lease.settle('release') : lease.settle('nack', fields));
    }
    return message;
  }

  #call(message: Message<Body>): unknown {
    const handler = this.#handler;
    if (!queue_events.handle.active) return handler(message);
    const { group = 'default' } = this.#options;
    const event = { queue: this.#source.queue, group, message, run: () => handler(message) };
    queue_events.handle.publish(event);
    return event.run();
  }

  /** Frees the slot, and waits for the settlement. A message that no handler has seen is released after `previous`. */
  async #finish(held: Held, message: Message<Body> | undefined, previous?: Promise<void>): Promise<void> {
    const { changes } = this.#source.session.isolation;
    this.#keeper.drop(held);
    this.#settling += 1;
    changes.notify();
    try {
      if (previous !== undefined) await previous;
      await held.lease.settle(held.lease.settlement ?? 'release');
    } catch (error) {
      if (message !== undefined) this.#report(error, message);
    }
    this.#settling -= 1;
    changes.notify();
  }

  #report(error: unknown, message?: Message<Body>): void {
    const { session, queue } = this.#source;
    const log = (cause: unknown, line: string): void =>
      session.logger.warn({ queue, id: message?.id, attempt: message?.attempt, error: describe(cause) }, line);
    const { onError } = this.#options;
    if (onError === undefined) log(error, message === undefined ? 'cannot receive, retrying' : 'message failed');
    else new Promise((resolve) => resolve(onError(error, message))).catch((cause) => log(cause, 'onError failed'));
  }
}

/** Waits for the result of a handler, unless `held.interrupt` ends the wait first. */
function untilInterrupted(held: Held, result: unknown): Promise<unknown> {
  return new Promise((resolve, reject) => {
    held.interrupt = (reason) => {
      reject(reason);
      held.lease.abort(reason);
    };
    Promise.resolve(result).then(resolve, reject);
  });
}

/** The name also identifies an error from another copy of this package, and `instanceof` one of a subclass. */
function isNonRetryable(error: unknown): boolean {
  return error instanceof NonRetryableError || (error instanceof Error && error.name === 'NonRetryableError');
}

/** Describes any thrown value, including one that cannot be converted to a string. */
function describe(error: unknown): string {
  return error instanceof Error ? String(error) : typeof error === 'string' ? error : inspect(error);
}

import type { HoldScope } from '../../common/queue_api/api_limits.js';
import { describeError } from '../../common/text/describe.js';
import { NO_REASON } from '../../common/text/error_text.js';
import { now } from '../base/clock.js';
import { argumentError, isTransient, mayLackField, PhxQueueError, warnOnce, withOutcome } from '../base/errors.js';
import { LEASE_MS_MAX } from '../base/limits.js';
import type { ReceivedJson, ResultJson } from '../formats/wire.js';
import type { LeaseRow } from '../lease_thread/lease_row.js';
import type { Claims } from './claims.js';
import { withLog } from './outcome.js';
import { isUnexplained, type Repeater } from './repeater.js';
import type { Settler } from './settler.js';
import type { StepClock } from './step_clock.js';
import type { WorkflowRun } from './workflow_run.js';

/** A handler starts only if at least this fraction of its lease is left. */
const FRESH_FRACTION = 1 / 2;
/** The share that must be left for certain. It is smaller, so that the default lease outlasts a long poll. */
const CERTAIN_FRACTION = 1 / 4;
/** A handler starts at most this long after the server has last said that its message is not aborted or cancelled. */
const CONFIRMED_MS_MAX = 100;

/** An action that ends a lease. */
export type Settlement = 'ack' | 'nack' | 'release';

/** Gets the failure of a settlement, or undefined. */
export type OnSettled = (error: PhxQueueError | undefined) => void;

/** The settlers of one queue, and the watch over its running leases. */
export interface Settlers extends Readonly<Record<Settlement | 'extend', Settler>> {
  readonly watch?: { add(lease: Lease): void };
  /** When this client has last aborted, cancelled or purged messages of the queue. */
  ended_ms?: number;
}

/** The client's view of one delivery. All times are by `now()`. */
export class Lease {
  readonly json: ReceivedJson;
  /** The duration with which the server granted the lease. */
  readonly lease_ms: number;
  /** Set while the lease thread knows the lease. */
  row: LeaseRow | undefined;
  /** When the delivery or the reply to the latest extension arrived. Both show that the message is still wanted. */
  confirmed_ms: number;
  /** The action that has ended the lease, or is about to. */
  settlement: Settlement | undefined;
  /** The fields of the nack, once that has begun. */
  nack: { readonly reason?: string; readonly dead?: boolean } | undefined;
  /** The last lines of `message.log`, which a nack adds to its reason. */
  log_tail: string | undefined;
  /** Whether the reply to that nack has said that the message has ended as aborted. */
  has_ended_aborted = false;
  /** Why the worker has given up the message. */
  abort_reason: PhxQueueError | undefined;
  /** Set once a client has called `abort` for the message. The lease stays valid, and the handler decides. */
  abort_request: PhxQueueError | undefined;
  /** Whether a worker extends the lease until its handler ends. */
  is_kept = false;
  /** Set by a worker. It repeats a settlement that the worker has begun, or has taken over from its handler. */
  repeater: Repeater | undefined;
  /** Tells the worker that a postponement with a hold has begun. */
  onHold: ((lease: Lease, scope: HoldScope) => void) | undefined;
  /** Set if another message's hold covers this one. No handler may then start, and the release waits for this. */
  hold_wait: Promise<void> | undefined;
  /** Reports a failure to the worker's `onError`. */
  onFailure: ((error: unknown) => void) | undefined;
  /** The messages that the ack sends, as the HTTP API takes them. A promise stands for one whose schema still runs. */
  sends: (object | Promise<object>)[] | undefined;
  /** Set once the application has used `message.step`. */
  execution: WorkflowRun | undefined;
  /** How long other handlers may have kept this message's handler from running. */
  blocked_ms = 0;
  /** Restarts the handler's time limit with each step. */
  step_clock: StepClock | undefined;
  /** Names the running call that a suspension would leave unfinished. */
  cannot_wait_in: 'inbox.once' | 'workBatch' | undefined;
  /** Set once `inbox.once` has ended outside a step. A later run would skip it, and might not get its value. */
  has_inbox_row = false;
  /** Set once `inbox.claim` has been called outside a step. */
  has_claim = false;
  /** Set once `inbox.claim` has been called, also in a step. */
  claims: Claims | undefined;
  /** Whether a request to suspend is in progress. If the lease ends meanwhile, that is probably no loss. */
  is_suspending = false;
  /** Ends a worker's wait for a handler that will never continue. */
  onSuspended: ((result: undefined) => void) | undefined;
  /** The promise of that handler. */
  handling: unknown;
  readonly #settlers: Settlers;
  #until_ms: number;
  #certain_until_ms: number;
  /** The latest extension. Concurrent ones could reach the store in either order. */
  #extension: Promise<void> | undefined;
  /** The progress that waits for an earlier extension to end. */
  #progress: { text: string; readonly sent: Promise<void> } | undefined;
  /** Those who wait for the settlement in progress. It is undefined while none is. */
  #waiting: OnSettled[] | undefined;
  /** The promise of the latest settlement, once a caller has asked for it. */
  #settled: Promise<void> | undefined;
  /** The latest settlement that has failed. */
  #failed: { readonly action: Settlement; readonly fields: object | undefined } | undefined;
  /** Whether the latest ack has failed for certain because of its sends. The attempt can then still be failed. */
  #are_sends_refused = false;
  /** Whether no caller but the worker is left to see the settlement through. */
  #is_finishing = false;
  /** Set once a step has failed with an abort, of which notices may still be in flight. */
  #is_abort_thrown = false;
  /** The errors that have reported the loss of the lease. Each refused call has its own. */
  #losses: WeakSet<PhxQueueError> | undefined;
  #controller: AbortController | undefined;
  #loss_controller: AbortController | undefined;

  /** `asked_ms` is when the receive began, and `now_ms` is when its reply arrived. */
  constructor(settlers: Settlers, json: ReceivedJson, lease_ms: number, now_ms: number, asked_ms = now_ms) {
    this.#settlers = settlers;
    this.json = json;
    this.lease_ms = lease_ms;
    this.#until_ms = now_ms + lease_ms;
    this.#certain_until_ms = asked_ms + lease_ms;
    this.confirmed_ms = now_ms;
  }

  /** When the lease is expected to expire. */
  get until_ms(): number {
    return this.row === undefined ? this.#until_ms : this.row.correct(this.#until_ms);
  }

  set until_ms(until_ms: number) {
    this.#until_ms = until_ms;
  }

  /** The lease cannot expire before this time. A reply may have waited in a network or a blocked process for long. */
  get certain_until_ms(): number {
    return this.row === undefined ? this.#certain_until_ms : this.row.correct(this.#certain_until_ms);
  }

  set certain_until_ms(until_ms: number) {
    this.#certain_until_ms = until_ms;
    this.row?.noteExtension(until_ms);
  }

  /** Fires with `abort_request` or `abort_reason`. It is created on demand, because it is expensive. */
  get signal(): AbortSignal {
    if (this.#controller === undefined && this.is_kept) this.watch();
    this.#controller ??= new AbortController();
    const reason = this.abort_request ?? this.abort_reason;
    if (reason !== undefined) this.#controller.abort(reason);
    return this.#controller.signal;
  }

  /** Fires with `abort_reason`, also after an abort request. */
  get loss_signal(): AbortSignal {
    this.#loss_controller ??= new AbortController();
    if (this.abort_reason !== undefined) this.#loss_controller.abort(this.abort_reason);
    return this.#loss_controller.signal;
  }

  /** The message's key together with its tenant, because one key under two tenants is two keys. */
  get scoped_key(): string | undefined {
    const { key, tenant = '' } = this.json;
    return key === undefined ? undefined : `${tenant.length}:${tenant}${key}`;
  }

  /** False once a handler has given the message back, even if that call has failed. */
  get may_ack(): boolean {
    return (this.settlement ?? this.#failed?.action ?? 'ack') === 'ack';
  }

  /** Whether a settlement waits for its turn, for its reply or for its repetition. */
  get is_settling(): boolean {
    return this.#waiting !== undefined;
  }

  /** Asks a server on a stream to report an abort or a revocation at once. */
  watch(): void {
    this.#settlers.watch?.add(this);
  }

  /** Whether enough of the lease is left to start a handler. */
  isFresh(now_ms: number): boolean {
    const { lease_ms, until_ms, certain_until_ms } = this;
    return until_ms - now_ms >= lease_ms * FRESH_FRACTION && certain_until_ms - now_ms >= lease_ms * CERTAIN_FRACTION;
  }

  /** Whether the message has waited so briefly that a handler may start without asking the server about an abort. */
  isConfirmed(now_ms: number): boolean {
    return now_ms - this.confirmed_ms <= CONFIRMED_MS_MAX && this.confirmed_ms > (this.#settlers.ended_ms ?? 0);
  }

  /** Gives up the message: fires both signals, and ends a worker's extensions. */
  abort(reason: PhxQueueError): void {
    if (reason.code === 'lease_lost') this.#losses = (this.#losses ?? new WeakSet<PhxQueueError>()).add(reason);
    this.abort_reason ??= reason;
    this.#controller?.abort(this.abort_reason);
    this.#loss_controller?.abort(this.abort_reason);
  }

  /** Whether an error is this message's abort request, or has reported the loss of its lease. */
  isAbortOrLoss(error: unknown): boolean {
    return error instanceof PhxQueueError && (error === this.abort_request || this.#losses?.has(error) === true);
  }

  /** Takes the server's notice that the message is to be aborted, or that its lease is revoked. It may come twice. */
  notify(notice: 'abort_requested' | 'revoked'): void {
    if (this.settlement !== undefined || this.abort_reason !== undefined) return;
    if (notice === 'revoked') {
      this.#noteLoss(new PhxQueueError('lease_lost', 'the server has revoked the lease'));
    } else if (!this.#is_abort_thrown) {
      this.abort_request ??= new PhxQueueError('abort_requested', 'an abort of the message was requested');
      this.#controller?.abort(this.abort_request);
    }
  }

  /** Gives the steps that clean up after an abort a signal that has not fired. */
  forgetAbortRequest(): void {
    this.#is_abort_thrown = true;
    this.abort_request = undefined;
    if (this.#controller?.signal.aborted) this.#controller = undefined;
  }

  /** Ends the lease. Repeating the action returns the first call's promise, unless that has failed. */
  settle(action: Settlement, fields?: object): Promise<void> {
    if (this.settlement === action) return this.#untilSettled();
    if (this.settlement !== undefined) {
      return Promise.reject(new PhxQueueError('lease_lost', `${this.settlement}() has already ended the lease`));
    }
    if (action === 'ack' && this.#failed !== undefined && this.#failed.action !== 'ack') {
      if (this.abort_reason?.code === 'lease_lost') return Promise.reject(this.abort_reason);
      const problem = `${this.#failed.action}() has been called, so the message cannot be acknowledged`;
      return Promise.reject(new PhxQueueError('lease_lost', problem));
    }
    this.#begin(action, fields);
    return this.#untilSettled();
  }

  /** Calls `onSettled` when the settlement in progress has ended, or at once if there is none. */
  whenSettled(onSettled: OnSettled): void {
    if (this.#waiting === undefined) onSettled(undefined);
    // The first push to an empty array would reserve room for 17 elements.
    else if (this.#waiting.length === 0) this.#waiting = [onSettled];
    else this.#waiting.push(onSettled);
  }

  #begin(action: Settlement, fields: object | undefined): void {
    const sends = action === 'ack' ? this.sends : undefined;
    if (action === 'nack') this.nack = fields;
    this.settlement = action;
    this.#waiting = [];
    this.#settled = undefined;
    const settler = this.#settlers[action];
    const log = action === 'nack' ? this.log_tail : undefined;
    const logged = log === undefined ? undefined : { ...fields, reason: withLog(this.nack?.reason || NO_REASON, log) };
    /** The fields of the request. It is null while a schema of its sends still runs, or has refused one. */
    let request = sends === undefined ? (logged ?? fields) : null;
    let is_unknown = false;
    const onEnd = (error: PhxQueueError | undefined, result?: ResultJson): void => {
      if (error !== undefined && holdOf(request) && (error.code === 'upgrade_required' || mayLackField(error))) {
        warnOnce('hold', 'a hold needs feature level 7, so messages are postponed without it: upgrade the cluster');
        request = { ...request, hold: undefined };
        settler.add(this.json, request, onEnd);
        return;
      }
      if (error !== undefined && request !== null && this.#is_finishing) {
        is_unknown ||= error.outcomeUnknown;
        if (this.repeater?.repeats(this, error, settler.add.bind(settler, this.json, request, onEnd))) return;
      }
      this.repeater?.forget(this);
      const waiting = this.#waiting ?? [];
      this.#waiting = undefined;
      if (result?.aborted === true) this.has_ended_aborted = true;
      if (error !== undefined) {
        // A worker reports the failure of a settlement that its handler has not awaited.
        this.#settled?.catch(ignore);
        this.settlement = undefined;
        this.noteFailure(action, fields);
        const may_pass = isTransient(error) || (isUnexplained(error) && !this.#is_finishing);
        this.#are_sends_refused = sends !== undefined && !error.outcomeUnknown && !may_pass;
        this.#noteLoss(error);
      }
      for (const onSettled of waiting) onSettled(error && is_unknown ? withOutcome(error, true) : error);
    };
    if (sends === undefined) {
      settler.add(this.json, logged ?? fields, onEnd);
      const hold = holdOf(fields);
      if (hold !== undefined) this.onHold?.(this, hold);
      return;
    }
    const addWithSends = (send: readonly object[]): void => {
      request = { ...fields, send };
      settler.add(this.json, request, onEnd);
    };
    afterEncoding(sends, addWithSends, onEnd);
  }

  #untilSettled(): Promise<void> {
    this.#settled ??= new Promise((resolve, reject) =>
      this.whenSettled((error) => (error === undefined ? resolve() : reject(error))),
    );
    return this.#settled;
  }

  /** Records that the server has suspended the message, which ends the lease like a release. */
  noteSuspended(): void {
    if (this.settlement === undefined) [this.settlement, this.#settled] = ['release', undefined];
  }

  /** Remembers a settlement that has failed or was refused, so that `finish` repeats it. */
  noteFailure(action: Settlement, fields: object | undefined): void {
    this.#failed = { action, fields };
  }

  /** Ends the lease with `action`, unless another settlement has started or has failed. A failed one is repeated. */
  finish(action: Settlement, fields?: object): Promise<void> {
    this.beginToFinish(action, fields);
    return this.#untilSettled();
  }

  /** Like `finish`, for a caller that needs no promise. */
  beginToFinish(action: Settlement, fields?: object): void {
    this.#is_finishing = true;
    if (this.settlement !== undefined) return;
    const failed = this.#failed;
    const is_replaced = this.#are_sends_refused && failed?.action === 'ack' && action !== 'ack';
    if (failed === undefined || is_replaced) this.#begin(action, fields);
    else this.#begin(failed.action, failed.fields);
  }

  /** Releases a message that no handler has seen. It loses no attempt even if a blocked process has let its lease expire. */
  releaseUnstarted(): Promise<void> {
    return this.hold_wait?.then(() => this.#releaseUnstarted()) ?? this.#releaseUnstarted();
  }

  #releaseUnstarted(): Promise<void> {
    this.#is_finishing = true;
    const is_untouched = this.settlement === undefined && (this.#failed?.action ?? 'release') === 'release';
    if (!is_untouched) return this.finish('release');
    if (now() >= this.certain_until_ms) return this.#releaseExpired();
    return this.settle('release').catch((error: PhxQueueError) => {
      // The lease may have expired while no server answered.
      if (error.code !== 'lease_lost' || now() < this.certain_until_ms) throw error;
      return this.#releaseExpired();
    });
  }

  #releaseExpired(): Promise<void> {
    return this.settle('release', { unstarted: true }).catch((error: PhxQueueError) => {
      // Releases before 0.5.0 lack the field.
      if (!mayLackField(error)) throw error;
      return this.settle('release');
    });
  }

  /** Moves the deadline to `lease_ms` from now. A worker's timer relies on a kept lease not getting shorter. */
  extend(lease_ms = this.lease_ms): Promise<void> {
    return this.#afterExtensions(async () => {
      const wanted_ms = this.is_kept ? Math.max(lease_ms, this.lease_ms) : lease_ms;
      const deadline = await this.#setDeadline(wanted_ms);
      // A request shortens a lease only if it names the deadline, so a late copy cannot undo a later extension.
      if (deadline !== 0) await this.#setDeadline(wanted_ms, undefined, deadline);
    });
  }

  /** Extends the lease by its first duration, unless more time than that is left. */
  renew(): Promise<void> {
    return this.#afterExtensions(async () => {
      if (this.until_ms <= now() + this.lease_ms) await this.#setDeadline(this.lease_ms);
    });
  }

  /** Reports progress with an extension. A later text replaces one that has not been sent yet. */
  report(text: string): Promise<void> {
    const send = async (): Promise<void> => {
      // This lets the caller store the text first.
      await undefined;
      const progress = this.#progress?.text;
      this.#progress = undefined;
      if (this.settlement !== undefined) return;
      const lease_ms = Math.min(LEASE_MS_MAX, Math.max(this.lease_ms, Math.ceil(this.until_ms - now())));
      await this.#setDeadline(lease_ms, progress).catch((error: PhxQueueError) => {
        // An outage must not fail a job whose lease may outlast it. The worker's timer notices an expiry.
        if (this.is_kept && this.abort_reason === undefined && (error.retryable || isUnexplained(error))) return;
        // A report that crosses the message's own settlement is no longer needed.
        if (this.settlement === undefined && !this.is_suspending) throw error;
      });
    };
    this.#progress ??= { text, sent: this.#afterExtensions(send) };
    this.#progress.text = text;
    return this.#progress.sent;
  }

  #afterExtensions(extend: () => Promise<void>): Promise<void> {
    this.#extension = this.#extension?.then(extend, extend) ?? extend();
    return this.#extension;
  }

  /** Resolves to the server's deadline of the lease if it stays longer than `lease_ms`, and otherwise to 0. */
  async #setDeadline(lease_ms: number, progress?: string, if_deadline = 0): Promise<number> {
    const until_ms = now() + lease_ms;
    let longer = 0;
    const add = (fields: object): Promise<void> =>
      new Promise((resolve, reject) => {
        this.#settlers.extend.add(this.json, fields, (error, result) => {
          if (error !== undefined) this.#noteLoss(asLoss(error));
          longer = result?.deadline ?? 0;
          if (result?.abort_requested) this.notify('abort_requested');
          if (error === undefined) resolve();
          else reject(error);
        });
      });
    await add({ lease_ms, progress, if_deadline }).catch((error: PhxQueueError) => {
      // Releases before 0.4.0 lack the field, and shorten a lease without it.
      if (error.field !== 'if_deadline') throw error;
      return add({ lease_ms, progress });
    });
    this.until_ms = until_ms;
    this.certain_until_ms = until_ms;
    this.confirmed_ms = now();
    return longer;
  }

  /** An extension that crosses the message's own ack also fails with `lease_lost`, which is no loss. */
  #noteLoss(error: PhxQueueError): void {
    if (error.code === 'lease_lost' && this.settlement === undefined && !this.is_suspending) this.abort(error);
  }
}

/** The error for a lease whose time has run out on the client's clock. */
export function expiryError(): PhxQueueError {
  return new PhxQueueError('lease_lost', 'the lease expired before the worker could extend it');
}

function holdOf(fields: { readonly hold?: HoldScope } | null | undefined): HoldScope | undefined {
  return fields?.hold;
}

/** A deleted queue or group has taken its leases with it. */
function asLoss(error: PhxQueueError): PhxQueueError {
  const is_deleted = error.code === 'queue_not_found' || error.code === 'group_not_found';
  return is_deleted ? new PhxQueueError('lease_lost', error.message, { cause: error }) : error;
}

/** Calls `use` at once if no schema is still running, so that acks leave in the order of their calls. */
function afterEncoding(
  sends: readonly (object | Promise<object>)[],
  use: (sends: readonly object[]) => void,
  onFailure: (error: PhxQueueError) => void,
): void {
  const fail = (cause: unknown): void =>
    onFailure(cause instanceof PhxQueueError ? cause : argumentError(describeError(cause), cause));
  if (sends.some((send) => send instanceof Promise)) Promise.all(sends).then(use, fail);
  else use(sends);
}

function ignore(): void {}

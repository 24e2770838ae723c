import { noteAllocation } from '../../common/gc/memory_guard.js';
import type { Payloads } from '../../common/stream/stream_payloads.js';
import type { FairBudget } from '../../common/throttling/fair_budget.js';
import type { QueueEntry } from '../../protocol/messages.js';
import {
  ASSUMED_AGE_MS,
  checkSameQueue,
  isCreatedAfter,
  LateAttemptError,
} from '../../protocol/queues/change_stamp.js';
import type { Change } from '../../store_client/queues/admin/change.js';
import { TIMEOUT_MS, type WaitingCaller } from '../../store_client/queues/connection/connection.js';
import type { NewLeases } from '../../store_client/queues/receiving/received_messages.js';
import { ApiError, overloaded } from './problem.js';
import type { AdmittedSend, SendAdmission } from './sending/send_admission.js';
import type { Traffic } from './traffic.js';

/** The memory that a request needs besides its body and its reply. This bounds the number of requests. */
const REQUEST_OVERHEAD_BYTES = 8 * 1024;
/** A larger body or reply is refused while its queue has used up its quota. */
const SMALL_BYTES_MAX = 16 * 1024;
const AT_ONCE_SEND_BYTES_MAX = 1024 * 1024;
/** How long a send waits for memory before it is refused. */
const SEND_WAIT_MS_MAX = 10_000;
/** A client's clock may be this far ahead without making its repeated send look younger than it is. */
const CLOCK_MARGIN_MS = 2_000;

/** What a client has said about the times of an attempt. A value of 0 says nothing. */
export interface AttemptTimes {
  /** How long the client waits for the reply. */
  readonly timeout_ms?: number | undefined;
  /** The time from the first attempt to this one. */
  readonly age_ms?: number | undefined;
  /** When this attempt left, by the client's wall clock. */
  readonly sent_ms?: number | undefined;
}

/** The options of all calls to stores that one administrative change makes. */
export interface ChangeOptions {
  readonly change: Change;
  /** Fires when the caller closes its connection. */
  readonly signal: AbortSignal;
}

/**
 * One request and its reply, over HTTP or on a stream. It is in flight until the handler has ended and the reply is
 * written or lost.
 */
export abstract class Exchange implements WaitingCaller {
  readonly arrived_ms = performance.now();
  /** For an ack on a stream: the earlier calls that must leave for their stores first. */
  earlier_settlements: Promise<unknown> | undefined;
  /** For such an earlier call: lets the acks behind it continue. */
  onSettling: (() => void) | undefined;
  /** The queue against whose quota the exchange counts, or '' for none. Set it before the body is read. */
  queue = '';
  /** Whether the body may contain messages. Other bodies need no quota, so senders cannot delay acknowledgements. */
  may_send = false;
  /** The protobuf messages of the request and the reply. It is undefined for JSON. */
  payloads: Payloads | undefined;
  /** Set by a receive whose reply has messages. `bytes` estimates the size of that reply in protobuf. */
  delivers: { readonly count: number; readonly bytes?: number; readonly has_many_headers?: boolean } | undefined;
  /** How long a receive has waited at least before its leases began. It stays 0 on a stream, whose frames report that. */
  lease_wait_ms = 0;
  readonly #traffic: Traffic;
  readonly #only_reads: boolean;
  #bytes = 0;
  /** The bytes that the exchange uses in the budgets of `Traffic`. */
  #body_bytes = 0;
  #reply_bytes = 0;
  #send_bytes = 0;
  #admitted: AdmittedSend | undefined;
  /** The number of things that keep the exchange in flight: the handler, the response and a running `undo`. */
  #references = 2;
  /** When the body of a send was complete. */
  #uploaded_ms = this.arrived_ms;
  #is_closed = false;
  #has_failed = false;
  #is_cancelled = false;
  #is_interrupted = false;
  #interruption: AbortController | undefined;
  #undo: (() => Promise<unknown>) | undefined;

  constructor(traffic: Traffic, only_reads: boolean) {
    this.#traffic = traffic;
    this.#only_reads = only_reads;
    this.count(REQUEST_OVERHEAD_BYTES);
  }

  /** Fires when the client hangs up or the gateway closes. */
  get signal(): AbortSignal {
    this.#interruption ??= new AbortController();
    if (this.#is_closed || this.#is_interrupted || this.#traffic.is_closing) this.#interruption.abort();
    return this.#interruption.signal;
  }

  /** See `CallOptions.may_merge`. The calls on a stream keep their order, and their client batches them itself. */
  get may_merge(): boolean {
    return false;
  }

  /** The header `Idempotency-Key`. The calls on a stream have none. */
  get idempotency_key(): string | undefined {
    return undefined;
  }

  /** The address and port of this machine at which an HTTP request has arrived. */
  get local_address(): { ip: string; port: number } | undefined {
    return undefined;
  }

  /** Whether the reply has been written or lost. */
  get is_closed(): boolean {
    return this.#is_closed;
  }

  get is_gone(): boolean {
    return this.#is_closed || this.#is_cancelled || this.left_ms <= 0;
  }

  /** A time limit counts from the end of the upload, so that neither a wrong clock nor a slow link uses it up. */
  get left_ms(): number {
    const { timeout_ms } = this.times;
    return this.#uploaded_ms + (timeout_ms || TIMEOUT_MS) - performance.now();
  }

  /** For a repeated request: the longest time that can have passed since its first attempt. */
  get age_ms(): number {
    const { age_ms, sent_ms } = this.times;
    if (!age_ms || !sent_ms) return ASSUMED_AGE_MS;
    const since_sent_ms = this.now_ms - sent_ms + CLOCK_MARGIN_MS;
    // A clock that is further ahead does not tell how long the request was in transit.
    if (since_sent_ms < performance.now() - this.arrived_ms) return ASSUMED_AGE_MS;
    return Math.ceil(Math.min(age_ms + since_sent_ms, ASSUMED_AGE_MS));
  }

  /** What the client has said about this attempt. */
  protected get times(): AttemptTimes {
    return {};
  }

  /** Whether `waitToSend` has admitted a send that is too large to convert in one turn of the event loop. */
  get is_large_send(): boolean {
    return this.#send_bytes > AT_ONCE_SEND_BYTES_MAX;
  }

  /** Fires the signal, also for a handler that asks for it later. */
  interrupt(): void {
    this.#is_interrupted = true;
    this.#interruption?.abort();
  }

  noteFailure(): void {
    this.#has_failed = true;
  }

  /** Reports that the client no longer waits for the outcome. */
  cancel(): void {
    this.#is_cancelled = true;
    this.interrupt();
  }

  /** Counts more memory for the request's body. Throws ApiError if there is no room for it. */
  countBody(bytes: number): void {
    this.#growBody(bytes);
    if (this.#traffic.is_overloaded) this.#refuseBody();
  }

  /**
   * Moves the exchange to the quota of a queue that only its body names, and counts the parsed body too. Throws
   * ApiError if that quota has no room.
   */
  moveTo(queue: string, parsed_bytes: number): void {
    const bytes = this.#body_bytes;
    this.#setBodyBytes(0);
    this.queue = queue;
    this.#growBody(bytes + parsed_bytes);
  }

  /**
   * Admits a send of this size, which counts until `end`. It returns a promise only if the send must wait for earlier
   * ones, and that may reject with ApiError. The steps and follow-ups of workers wait only for memory.
   */
  waitToSend(bytes: number): Promise<void> | undefined {
    this.#uploaded_ms = performance.now();
    if (!this.may_send || bytes === 0) return this.#takeRoom(bytes);
    const turn = this.#admissionOf(bytes).begin(this.queue, bytes, this);
    return turn instanceof Promise ? turn.then((admitted) => this.#onTurn(admitted)) : this.#onTurn(turn);
  }

  #onTurn(admitted: AdmittedSend | null): Promise<void> | undefined {
    if (admitted === null) {
      const problem = `queue "${this.queue}" gets messages faster than the cluster can store them`;
      throw new ApiError('overloaded', `${problem}: send more slowly, or try again later`);
    }
    this.#admitted = admitted;
    return this.#takeRoom(admitted.flight.bytes);
  }

  #takeRoom(bytes: number): Promise<void> | undefined {
    const sends = this.#sendsOf(bytes);
    if (!sends.hasRoom(this.queue)) return this.#awaitRoom(sends, bytes);
    sends.charge(this.queue, bytes);
    this.#send_bytes = bytes;
    return undefined;
  }

  async #awaitRoom(sends: FairBudget<string>, bytes: number): Promise<void> {
    // The send needs the other half of its caller's time.
    const wait_ms = Math.max(0, Math.min(SEND_WAIT_MS_MAX, this.left_ms / 2));
    if (!(await sends.take(this.queue, bytes, wait_ms))) this.#refuseBody();
    this.#send_bytes = bytes;
    if (this.#is_cancelled) this.#refuseBody();
  }

  /** Is told about the leases of a receive. It confirms them, unless the client does that itself. */
  noteLeases({ since_ms, confirm }: NewLeases): void {
    this.lease_wait_ms = Math.max(0, Math.floor(since_ms - this.arrived_ms));
    confirm?.();
  }

  /** Runs a call that may wait for messages or a result. Rejects with ApiError if too many calls wait already. */
  async whileWaiting<Result>(queue: string, receive: () => Promise<Result>): Promise<Result> {
    const { waits } = this.#traffic;
    if (!waits.hasRoom(queue)) throw overloaded();
    waits.charge(queue, 1);
    try {
      return await receive();
    } finally {
      waits.release(queue, 1);
    }
  }

  /** Throws ApiError if unread replies have used up the quota of the queue. It then runs the `undo`, if any. */
  checkReplyQuota(): void {
    if (!this.#traffic.replies.isWithinQuota(this.queue)) this.#refuseReply();
  }

  /**
   * Counts a reply until its client has read it. If there is no room for a large reply, and the request has changed
   * nothing or has an `undo`, this runs the `undo` and throws ApiError.
   */
  countReply(bytes: number): void {
    const { replies } = this.#traffic;
    noteAllocation(bytes);
    if (this.#reply_bytes + bytes > SMALL_BYTES_MAX) {
      const is_refusable = this.#only_reads || this.#undo !== undefined;
      if (is_refusable && !replies.hasRoom(this.queue, this.#reply_bytes)) this.#refuseReply();
      replies.charge(this.queue, bytes);
      this.#reply_bytes += bytes;
    }
    this.count(bytes);
  }

  /** Reads the request's body. Rejects with ApiError. */
  abstract readBody(bytes_max: number): Promise<Buffer>;

  /** The cluster's time. */
  protected get now_ms(): number {
    return this.#traffic.clock.now_ms();
  }

  /** Throws QueueError if a send or receive began before this queue was created, as far as its client says when. */
  checkQueue(queue: QueueEntry): void {
    const { age_ms = 0, sent_ms } = this.times;
    if (!age_ms && !sent_ms) return;
    const { now_ms } = this;
    checkSameQueue(queue, age_ms, now_ms);
    // This attempt was held up, or its sender's clock is behind. A sender that still waits corrects that and tries again.
    if (sent_ms && isCreatedAfter(queue, sent_ms - age_ms, now_ms)) throw new LateAttemptError(now_ms);
  }

  /** Starts a change that takes effect at most once. Rejects if its caller no longer waits. */
  beginChange(): Promise<ChangeOptions> {
    return Promise.reject(needsHttp());
  }

  /** Answers with bytes as they are produced, which no cache may keep. The operation then returns nothing. */
  replyInParts(_media_type: string, _parts: AsyncIterable<Uint8Array> | Iterable<Uint8Array>): Promise<void> {
    return Promise.reject(needsHttp());
  }

  /** Calls `undo` if the connection breaks before the whole reply has been passed to the operating system. */
  ifUndelivered(undo: () => Promise<unknown>): void {
    this.#undo = undo;
    if (this.#is_closed) this.#runUndo();
  }

  /** Reports that the handler has ended. */
  end(): void {
    if (this.#send_bytes > 0) this.#sendsOf(this.#send_bytes).release(this.queue, this.#send_bytes);
    const admitted = this.#admitted;
    if (admitted !== undefined) this.#admissionOf(admitted.flight.bytes).end(admitted, this.#has_failed);
    this.#release();
  }

  /** Counts bytes as in flight until the exchange ends. */
  count(bytes: number): void {
    this.#bytes += bytes;
    this.#traffic.add(bytes);
  }

  /** Reports that the reply has been passed to the operating system, or that its connection has broken. */
  close(is_delivered: boolean): void {
    if (this.#is_closed) return;
    this.#is_closed = true;
    if (!is_delivered) this.#runUndo();
    this.#release();
  }

  /** Throws ApiError if a body is too large. */
  protected checkLength(bytes: number, bytes_max: number): void {
    if (bytes <= bytes_max) return;
    throw new ApiError('request_too_large', `the body of this request may have at most ${bytes_max} bytes`);
  }

  #growBody(bytes: number): void {
    const total = this.#body_bytes + bytes;
    const needs_quota = this.may_send && total > SMALL_BYTES_MAX;
    if (needs_quota && !this.#traffic.bodies.hasRoom(this.queue, this.#body_bytes)) this.#refuseBody();
    this.#setBodyBytes(total);
  }

  #setBodyBytes(bytes: number): void {
    const change = bytes - this.#body_bytes;
    this.#body_bytes = bytes;
    this.count(change);
    this.#traffic.bodies.charge(this.queue, change);
  }

  /** The bytes stop counting at once. Otherwise, all bodies that arrive together with this one could be refused. */
  #refuseBody(): never {
    this.noteFailure();
    this.#setBodyBytes(0);
    throw overloaded();
  }

  #sendsOf(bytes: number): FairBudget<string> {
    return bytes > SMALL_BYTES_MAX ? this.#traffic.large_sends : this.#traffic.small_sends;
  }

  #admissionOf(bytes: number): SendAdmission {
    return bytes > SMALL_BYTES_MAX ? this.#traffic.large_admission : this.#traffic.small_admission;
  }

  #refuseReply(): never {
    this.#runUndo();
    throw overloaded();
  }

  #runUndo(): void {
    if (this.#undo === undefined) return;
    this.#references += 1;
    const release = (): void => this.#release();
    this.#undo().then(release, release);
    this.#undo = undefined;
  }

  #release(): void {
    this.#references -= 1;
    if (this.#references > 0) return;
    this.#setBodyBytes(0);
    if (this.#reply_bytes > 0) this.#traffic.replies.release(this.queue, this.#reply_bytes);
    this.#traffic.remove(this, this.#bytes);
  }
}

function needsHttp(): ApiError {
  return new ApiError('invalid_request', 'this operation needs an HTTP request of its own');
}

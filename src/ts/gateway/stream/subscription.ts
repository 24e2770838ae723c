/**
 * A subscription of version 2. It repeats the receive of its SUBSCRIBE for as long as the worker has credit, so each
 * delivery has the checks and limits of a receive.
 */
import { BATCH_MESSAGES_MAX } from '../../common/api_limits.js';
import { PAYLOADS } from '../../common/stream_payloads.js';
import { type FramePart, nextRequestId } from '../../common/stream_versions.js';
import type { ReceiveInput } from '../api/receive.js';
import type { Answer, StreamCalls, StreamExchange } from './calls.js';

/** A worker that has raised its limit within this time has just settled a message, and need not confirm the next. */
const PRESENT_MS = 50;
/** An empty payload is a reply without messages. */
const NO_MESSAGES: Answer = { status: 200, payload: Buffer.alloc(0) };

/** A limit, and when it arrived. */
export interface Credit {
  readonly limit: number;
  readonly arrived_ms: number;
}

/** What a subscription uses of the exchange of one delivery. */
export type DeliveryCall = Pick<
  StreamExchange,
  'arrived_ms' | 'fields' | 'has_waited' | 'leases' | 'delivers' | 'is_closed' | 'onClosed' | 'interrupt' | 'close'
>;

/** Runs the receives of a subscription, and has the clock of their times. The queue simulator brings its own. */
export interface Receives<Call extends DeliveryCall> {
  begin(): Call;
  /** Never rejects. */
  answer(call: Call): Promise<Answer>;
  now(): number;
}

/** Writes a reply. `credit` is the limit under which its leases were taken. */
export type Deliver<Call> = (call: Call, answer: Answer, credit: Credit, continues: boolean) => void;

/** Leases messages until its worker has as many as its limit says, and continues when the limit rises. */
export class Subscription<Call extends DeliveryCall = StreamExchange> {
  readonly #calls: Receives<Call>;
  readonly #fields: ReceiveInput;
  /** A repeated subscription looks for the leases of lost deliveries. That is slow, so it ends at its first limit. */
  readonly #is_repeated: boolean;
  #credit: Credit;
  #raised_ms = Number.NEGATIVE_INFINITY;
  #delivered = 0;
  #is_interrupted = false;
  #call: Call | undefined;
  #wake: () => void = ignore;

  /** Returns undefined for a malformed payload, which an ordinary call will refuse. */
  static of(
    calls: StreamCalls,
    { id, kind = 0, queue, payload = Buffer.alloc(0) }: FramePart,
  ): Subscription | undefined {
    const decoded = PAYLOADS[kind]?.call.decode(payload, 'node');
    if (typeof decoded !== 'object') return undefined;
    const receives: Receives<StreamExchange> = {
      begin: () => calls.begin({ id, kind, queue }),
      answer: (call) => calls.answer(call),
      now: () => performance.now(),
    };
    return new Subscription(receives, decoded.value);
  }

  constructor(calls: Receives<Call>, fields: ReceiveInput) {
    this.#calls = calls;
    this.#fields = fields;
    this.#is_repeated = fields.request_id !== undefined && fields.repeated !== false;
    this.#credit = { limit: fields.max ?? 1, arrived_ms: calls.now() };
  }

  /** Takes a limit. A lower one than before changes nothing. */
  raise(limit: number): void {
    if (limit <= this.#credit.limit || this.#is_repeated) return;
    this.#raised_ms = this.#calls.now();
    this.#credit = { limit, arrived_ms: this.#raised_ms };
    this.#wake();
  }

  /** Makes the next reply the last, and makes it come soon. */
  interrupt(): void {
    this.#is_interrupted = true;
    this.#call?.interrupt();
    this.#wake();
  }

  /** Reports that the connection has ended. */
  close(): void {
    this.interrupt();
    this.#call?.close(false);
  }

  /** Delivers messages, up to a last reply. */
  async run(deliver: Deliver<Call>): Promise<void> {
    for (let fields = this.#fields; !this.#is_interrupted; ) {
      const credit = this.#credit;
      const call = this.#calls.begin();
      call.fields = fields;
      call.has_waited = this.#delivered > 0 && !this.#wasPresent(call.arrived_ms);
      this.#call = call;
      const answer = await this.#calls.answer(call);
      this.#call = undefined;
      if (call.leases?.confirm !== undefined && this.#wasPresent(call.leases.since_ms)) {
        call.leases.confirm();
        call.leases = { since_ms: call.leases.since_ms, confirm: undefined };
      }
      this.#delivered += call.delivers?.count ?? 0;
      // A worker pauses for a message to isolate, so it could start no further one.
      const is_last = call.delivers?.isolates !== false || (this.#is_repeated && this.#delivered >= credit.limit);
      if (is_last || this.#is_interrupted) return deliver(call, answer, credit, false);
      // A client that does not read gets no further leases.
      call.onClosed = this.#onWritten;
      deliver(call, answer, credit, true);
      while (!this.#is_interrupted && !(call.is_closed && this.#credit.limit > this.#delivered)) {
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
      }
      const max = Math.min(this.#credit.limit - this.#delivered, BATCH_MESSAGES_MAX);
      const { request_id } = fields;
      fields =
        request_id === undefined ? { ...fields, max } : { ...fields, max, request_id: nextRequestId(request_id) };
    }
    deliver(this.#calls.begin(), NO_MESSAGES, this.#credit, false);
  }

  #wasPresent(at_ms: number): boolean {
    return at_ms - this.#raised_ms < PRESENT_MS;
  }

  readonly #onWritten = (): void => this.#wake();
}

function ignore(): void {}

/** Takes the requests of one connection: collects their bodies within the limits, and throws away those of refused ones. */

import type { RpcLimits } from '../limits.js';
import type { SpareBuffers } from '../spare_buffers.js';
import type { ByteBudget } from './byte_budget.js';
import { ByteCollector } from './byte_collector.js';
import type { Connection, ReplyPlace } from './connection.js';
import { HttpReader, type RequestListener } from './http/http_reader.js';
import { CONTINUE } from './http/reply_head.js';
import { type RequestHead, UnreadableRequest } from './http/request_head.js';
import { OVERLOAD, type Refusal, TOO_SLOW, unreadable } from './refusals.js';

/** A request that is there as a whole, or is refused. */
export interface ArrivedRequest {
  readonly connection: Connection;
  readonly head: RequestHead;
  /** Has its room in the budget until somebody gives that back; empty if the request is refused. */
  readonly body: Uint8Array;
  readonly refusal: Refusal | null;
  readonly place: ReplyPlace;
}

export interface RequestReaderOptions {
  readonly connection: Connection;
  readonly limits: RpcLimits;
  readonly budget: ByteBudget;
  /** Where the memory of bodies comes from. */
  readonly spares: SpareBuffers;
  /** Answers a body that is too large. */
  readonly oversize: Refusal;
  /** A request has begun: why it is refused by what its head says, or null. */
  readonly judge: (head: RequestHead) => Refusal | null;
  readonly onRequest: (request: ArrivedRequest) => void;
}

const NO_BODY = new Uint8Array(0);
/** Of a request that is refused before its head was there. */
const NO_HEAD: RequestHead = {
  method: '',
  target: '',
  fields: new Map(),
  body_bytes: 0,
  keeps_connection: false,
  awaits_continue: false,
};

export class RequestReader implements RequestListener {
  readonly #options: RequestReaderOptions;
  readonly #reader = new HttpReader(this);
  /** Of the request that comes; null between two. */
  #head: RequestHead | null = null;
  #refusal: Refusal | null = null;
  #body: ByteCollector;
  /** When the request that comes has to be there; infinite between two. The first one has to begin within that time, too. */
  #deadline_ms: number;
  #heard = false;
  /** The client is read no more. */
  #over = false;

  constructor(options: RequestReaderOptions) {
    this.#options = options;
    this.#body = new ByteCollector(options.spares);
    this.#deadline_ms = performance.now() + options.limits.request_timeout_ms;
  }

  /** Whether part of a request is there, and the rest may still come. */
  get is_amid(): boolean {
    return !this.#over && this.#reader.is_amid;
  }

  read(piece: Buffer): void {
    if (this.#over) return;
    if (!this.#heard) this.#deadline_ms = Number.POSITIVE_INFINITY;
    this.#heard = true;
    try {
      this.#reader.read(piece);
    } catch (error) {
      if (!(error instanceof UnreadableRequest)) throw error;
      // Behind a request that was the last one anything may come.
      if (!this.#over) this.#complete(unreadable(error));
    }
    if (this.#deadline_ms === Number.POSITIVE_INFINITY && this.is_amid) {
      this.#deadline_ms = performance.now() + this.#options.limits.request_timeout_ms;
    }
  }

  /** Refuses a request that should be there by now. */
  checkTime(now_ms: number): void {
    if (this.#over || now_ms < this.#deadline_ms) return;
    // The rest may still come: the connection is of no more use.
    this.#complete({ ...(this.#refusal ?? TOO_SLOW), closes: true });
  }

  /** The connection is gone; says whether a request was on its way. */
  abandon(): boolean {
    const was_amid = this.#head !== null;
    this.#dropBody();
    this.#over = true;
    return was_amid;
  }

  onHead(head: RequestHead): void {
    if (this.#over) return;
    const { connection, judge } = this.#options;
    this.#head = head;
    const refusal = judge(head);
    if (refusal !== null) this.#refuse(refusal);
    else if (head.awaits_continue) connection.send(connection.owe(), CONTINUE);
  }

  onBody(piece: Uint8Array): void {
    if (this.#over || this.#refusal !== null) return;
    const { limits, oversize, budget } = this.#options;
    if (this.#body.length + piece.length > limits.body_bytes_max) this.#refuse(oversize);
    else if (!budget.reserve(piece.length)) this.#refuse(OVERLOAD);
    else this.#body.add(piece, this.#head?.body_bytes ?? null);
  }

  onEnd(): void {
    if (this.#over) return;
    const { connection, limits } = this.#options;
    const is_greedy = connection.owed >= limits.requests_per_connection_max;
    this.#complete(this.#refusal ?? (is_greedy ? OVERLOAD : null));
  }

  /** What comes of its body is thrown away, so that its sender gets to read the refusal. */
  #refuse(refusal: Refusal): void {
    this.#refusal = refusal;
    this.#deadline_ms = performance.now() + this.#options.limits.discard_ms;
    this.#dropBody();
    // Who waits for a "continue" and gets none sends no body.
    if (this.#head?.awaits_continue === true) this.#complete({ ...refusal, closes: true });
  }

  #complete(refusal: Refusal | null): void {
    const { connection, spares, onRequest } = this.#options;
    const head = this.#head ?? NO_HEAD;
    if (refusal !== null) this.#dropBody();
    const body = this.#body.length === 0 ? NO_BODY : this.#body.take();
    this.#head = null;
    this.#refusal = null;
    if (body.length > 0) this.#body = new ByteCollector(spares);
    this.#deadline_ms = Number.POSITIVE_INFINITY;
    this.#over = refusal?.closes === true;
    onRequest({ connection, head, body, refusal, place: connection.owe() });
  }

  #dropBody(): void {
    if (this.#body.length === 0) return;
    const { budget, spares } = this.#options;
    budget.release(this.#body.length);
    this.#body = new ByteCollector(spares);
  }
}

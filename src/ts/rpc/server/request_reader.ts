import type { SpareBuffers } from '../../common/gc/spare_buffers.js';
import { ByteCollector } from '../byte_collector.js';
import type { RpcLimits } from '../limits.js';
import type { ByteBudget } from './byte_budget.js';
import type { Connection, ReplySlot } from './connection.js';
import { HttpReader, type RequestListener } from './http/http_reader.js';
import { CONTINUE } from './http/reply_head.js';
import { type RequestHead, UnreadableRequest } from './http/request_head.js';
import type { LinkCall } from './link.js';
import { OVERLOAD, type Refusal, TOO_SLOW, unreadable } from './refusals.js';

/** A request that has arrived completely or has been refused. */
export interface ArrivedRequest {
  readonly connection: Connection;
  readonly head: RequestHead;
  /** Counts against the byte budget until the server releases it. Empty if the request is refused. */
  readonly body: Uint8Array;
  readonly refusal: Refusal | null;
  /** Where the reply goes: into a position among the HTTP replies, or to a call on a link. */
  readonly slot: ReplySlot | LinkCall;
}

/** The connection that a `RequestReader` reads, and the resources and callbacks of its server. */
export interface RequestReaderOptions {
  readonly connection: Connection;
  readonly limits: RpcLimits;
  readonly budget: ByteBudget;
  /** The buffer pool for request bodies. */
  readonly spares: SpareBuffers;
  /** The maximum size of a request's body. */
  readonly bodyBytesMax: (head: RequestHead) => number;
  /** The refusal for a body that is too large. */
  readonly oversize: Refusal;
  /** Called when a request's head has arrived. Returns a refusal, or null to accept the request. */
  readonly validateHead: (head: RequestHead) => Refusal | null;
  readonly onRequest: (request: ArrivedRequest) => void;
}

/** The body of a request that has none or is refused. */
export const NO_BODY = new Uint8Array(0);
/** The placeholder for a request that comes over a link, or is refused before its head is complete. */
export const NO_HEAD: RequestHead = {
  method: '',
  target: '',
  fields: new Map(),
  body_bytes: 0,
  keep_alive: false,
  awaits_continue: false,
};

/**
 * The receiving side of a client's connection. It collects request bodies within the size and time limits, and discards
 * the bodies of refused requests.
 */
export class RequestReader implements RequestListener {
  readonly #options: RequestReaderOptions;
  readonly #reader = new HttpReader(this);
  /** The head of the request that is arriving; null between requests. */
  #head: RequestHead | null = null;
  #refusal: Refusal | null = null;
  #body: ByteCollector;
  /**
   * When the current request must be complete; Infinity between requests. On a new connection, it is the deadline for
   * the first byte.
   */
  #deadline_ms: number;
  #has_received = false;
  /** Further input is ignored. */
  #stopped = false;

  constructor(options: RequestReaderOptions) {
    this.#options = options;
    this.#body = new ByteCollector(options.spares);
    this.#deadline_ms = performance.now() + options.limits.request_timeout_ms;
  }

  /** Whether a request has partly arrived and may still complete. */
  get has_partial_request(): boolean {
    return !this.#stopped && this.#reader.has_partial_request;
  }

  read(piece: Buffer): void {
    if (this.#stopped) return;
    if (!this.#has_received) this.#deadline_ms = Number.POSITIVE_INFINITY;
    this.#has_received = true;
    try {
      this.#reader.read(piece);
    } catch (error) {
      if (!(error instanceof UnreadableRequest)) throw error;
      // Invalid bytes after the connection's last request do not matter.
      if (!this.#stopped) this.#complete(unreadable(error));
    }
    if (this.#deadline_ms === Number.POSITIVE_INFINITY && this.has_partial_request) {
      this.#deadline_ms = performance.now() + this.#options.limits.request_timeout_ms;
    }
  }

  /** Refuses the current request if its deadline has passed. */
  checkDeadline(now_ms: number): void {
    if (this.#stopped || now_ms < this.#deadline_ms) return;
    // The rest of the request may still arrive, so the connection cannot be reused.
    this.#complete({ ...(this.#refusal ?? TOO_SLOW), closes: true });
  }

  /** Cleans up after the connection has closed. Returns whether that cut off a request's body. */
  abandon(): boolean {
    const was_in_body = this.#head !== null;
    this.#dropBody();
    this.#stopped = true;
    return was_in_body;
  }

  onHead(head: RequestHead): void {
    if (this.#stopped) return;
    const { connection, validateHead } = this.#options;
    this.#head = head;
    const refusal = validateHead(head);
    if (refusal !== null) this.#refuse(refusal);
    else if (head.awaits_continue) connection.send(connection.reserveSlot(), CONTINUE);
  }

  onBody(piece: Uint8Array): void {
    if (this.#stopped || this.#refusal !== null) return;
    const { bodyBytesMax, oversize, budget } = this.#options;
    if (this.#body.length + piece.length > bodyBytesMax(this.#head ?? NO_HEAD)) this.#refuse(oversize);
    else if (!budget.reserve(piece.length)) this.#refuse(OVERLOAD);
    else this.#body.add(piece, this.#head?.body_bytes ?? null);
  }

  onEnd(): void {
    if (this.#stopped) return;
    const { connection, limits } = this.#options;
    const has_too_many = connection.pending_replies >= limits.requests_per_connection_max;
    this.#complete(this.#refusal ?? (has_too_many ? OVERLOAD : null));
  }

  /**
   * Refuses the current request. Its body is still read and discarded, so that the client can read the
   * refusal.
   */
  #refuse(refusal: Refusal): void {
    this.#refusal = refusal;
    this.#deadline_ms = performance.now() + this.#options.limits.discard_ms;
    this.#dropBody();
    // A client that waits for "100 Continue" will send no body, so the refusal is sent at once.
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
    this.#stopped = refusal?.closes === true;
    onRequest({ connection, head, body, refusal, slot: connection.reserveSlot() });
  }

  #dropBody(): void {
    if (this.#body.length === 0) return;
    const { budget, spares } = this.#options;
    budget.release(this.#body.length);
    this.#body = new ByteCollector(spares);
  }
}

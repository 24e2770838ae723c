import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import type { FairBudget } from '../../common/throttling/fair_budget.js';
import type { ByteBudget } from './byte_budget.js';

/** Tells a method who its client is, and whether it has disconnected. */
export interface RpcCaller {
  /** The client's IP address. A Unix socket has none. */
  readonly address?: string | undefined;
  /** The common name in the client's certificate, if it uses TLS. */
  readonly certificate_name?: string | undefined;
  /**
   * The client has closed its side of the connection. It may still read a reply, but a long poll should stop waiting.
   */
  readonly gone: boolean;
  /** Calls `callback` once the caller is gone. Returns a function that cancels this. */
  onGone(callback: () => void): () => void;
  /**
   * Waits until the server has memory for a large reply, which the method has yet to build. `owner` identifies whose
   * share the reply uses. Resolves to false if the wait was too long. A caller without a connection lacks this method.
   */
  reserveReply?(owner: number, bytes: number): Promise<boolean>;
}

/** An HTTP reply that is ready to be written. */
export interface Reply {
  readonly head: string;
  /** The parts of the body, in order. */
  readonly body: readonly Uint8Array[];
  readonly body_bytes: number;
  /** Whether the connection closes after this reply. */
  readonly closes: boolean;
}

/** A position in a connection's queue of replies. `reply` is null until the request has finished. */
export interface ReplySlot {
  reply: Reply | null;
}

/** The server stops reading from a connection that has this many unsent replies. */
const PENDING_REPLIES_MAX = 1_000;
/** A reply of up to this size needs no reservation. */
export const SMALL_REPLY_BYTES_MAX = 32 * 1024;
/** The longest wait for a reservation. It is shorter than the time after which a client tries another replica. */
export const RESERVATION_WAIT_MS_MAX = 2_000;
/** A reservation ends after this time even if its reply is unread, so that a frozen client cannot block the others. */
const RESERVATION_MS_MAX = 1_000;

/** The sending side of a client's connection. It writes replies in request order, and batches those that are ready. */
export class Connection implements RpcCaller {
  /** The connection exceeded `connections_max`, so it gets one refusal and is then closed. */
  readonly is_over_limit: boolean;
  readonly #socket: Socket;
  readonly #budget: ByteBudget;
  readonly #large_replies: FairBudget<number>;
  /** The function that ends each reservation of this connection. */
  readonly #reservations = new Set<() => void>();
  #slots: ReplySlot[] = [];
  /** The size of the reply bodies that have not been written to the socket yet. */
  #used_bytes = 0;
  /** The number of requests that wait for a later event loop turn. Reading is paused while there are any. */
  #pauses = 0;
  /** Reading is paused because the client does not read its replies, or has too many pending. */
  #backpressured = false;
  /** The client has finished sending. A half-close and a full close look the same until a write fails. */
  #ended = false;
  readonly #on_gone = new Set<() => void>();

  constructor(socket: Socket, is_over_limit: boolean, budget: ByteBudget, large_replies: FairBudget<number>) {
    this.is_over_limit = is_over_limit;
    this.#socket = socket;
    this.#budget = budget;
    this.#large_replies = large_replies;
    socket.once('close', () => {
      this.#release(this.#used_bytes);
      this.#notifyGone();
    });
    socket.once('end', () => {
      this.#ended = true;
      this.#notifyGone();
      if (this.#slots.length === 0) this.end();
    });
    socket.on('drain', () => this.#releaseBackpressure());
  }

  onGone(callback: () => void): () => void {
    if (this.gone) queueMicrotask(callback);
    this.#on_gone.add(callback);
    return () => this.#on_gone.delete(callback);
  }

  async reserveReply(owner: number, bytes: number): Promise<boolean> {
    if (bytes <= SMALL_REPLY_BYTES_MAX) return true;
    if (!(await this.#large_replies.take(owner, bytes, RESERVATION_WAIT_MS_MAX))) return false;
    const end = (): void => {
      clearTimeout(timer);
      this.#reservations.delete(end);
      this.#large_replies.release(owner, bytes);
    };
    const timer = setTimeout(end, RESERVATION_MS_MAX).unref();
    this.#reservations.add(end);
    if (this.destroyed) end();
    return !this.destroyed;
  }

  get gone(): boolean {
    return this.#ended || this.#socket.destroyed;
  }

  /** The client's IP address, for the log. */
  get address(): string | undefined {
    return this.#socket.remoteAddress;
  }

  get certificate_name(): string | undefined {
    // A closed socket returns null.
    return this.#socket instanceof TLSSocket ? this.#socket.getPeerCertificate()?.subject?.CN?.toString() : undefined;
  }

  /** No reply can be sent any more. */
  get destroyed(): boolean {
    return this.#socket.destroyed;
  }

  /** The number of replies that have not been sent yet. */
  get pending_replies(): number {
    return this.#slots.length;
  }

  /** Stops reading until `resume` has been called as often as `pause`. */
  pause(): void {
    this.#pauses += 1;
    this.#socket.pause();
  }

  resume(): void {
    this.#pauses -= 1;
    if (this.#pauses === 0 && !this.#backpressured) this.#socket.resume();
  }

  /** Reserves the slot for the reply to the next request. */
  reserveSlot(): ReplySlot {
    const slot = { reply: null };
    this.#slots.push(slot);
    return slot;
  }

  /** Sends a reply after all earlier ones. Does nothing if the socket is destroyed. */
  send(slot: ReplySlot, reply: Reply): void {
    if (this.#socket.destroyed) return;
    slot.reply = reply;
    this.#used_bytes += reply.body_bytes;
    this.#budget.charge(reply.body_bytes);
    // Deferring the flush lets other replies from this tick share the write.
    if (this.#slots[0] === slot) process.nextTick(() => this.#flush());
  }

  /** Applies backpressure: stops reading while the client sends requests faster than it receives replies. */
  applyBackpressure(): void {
    if (this.#backpressured || !this.#isFull()) return;
    this.#backpressured = true;
    this.#socket.pause();
  }

  /** Closes the connection after the written bytes have been flushed. */
  end(): void {
    this.#socket.destroySoon();
  }

  destroy(): void {
    this.#socket.destroy();
  }

  #flush(): void {
    const socket = this.#socket;
    if (!socket.writable) return;
    let sent = 0;
    let closes = false;
    socket.cork();
    for (const { reply } of this.#slots) {
      if (reply === null || closes) break;
      socket.write(reply.head, 'latin1', () => this.#release(reply.body_bytes));
      for (const part of reply.body) socket.write(part);
      sent += 1;
      closes = reply.closes;
    }
    socket.uncork();
    this.#slots = this.#slots.slice(sent);
    if (closes || (this.#ended && this.#slots.length === 0)) this.end();
    else this.#releaseBackpressure();
  }

  #notifyGone(): void {
    for (const callback of this.#on_gone) callback();
    this.#on_gone.clear();
  }

  #releaseBackpressure(): void {
    if (!this.#backpressured || this.#isFull()) return;
    this.#backpressured = false;
    if (this.#pauses === 0) this.#socket.resume();
  }

  #isFull(): boolean {
    return this.#slots.length >= PENDING_REPLIES_MAX || this.#socket.writableNeedDrain;
  }

  #release(bytes: number): void {
    const released = Math.min(bytes, this.#used_bytes);
    this.#used_bytes -= released;
    this.#budget.release(released);
    if (this.#reservations.size === 0 || this.#used_bytes > 0) return;
    for (const end of this.#reservations) end();
  }
}

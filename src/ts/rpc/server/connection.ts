import type { Socket } from 'node:net';
import type { ByteBudget } from './byte_budget.js';

/** Who made a call. */
export interface RpcCaller {
  /** The caller has closed its side of the connection. It may still read an answer, but no call should wait on its behalf. */
  readonly gone: boolean;
  /** Calls `callback` once the caller is gone. Returns a function that cancels this. */
  onGone(callback: () => void): () => void;
}

/** What is sent for a request. */
export interface Reply {
  readonly head: string;
  /** Its parts, one after the other. */
  readonly body: readonly Uint8Array[];
  readonly body_bytes: number;
  /** The connection ends behind it. */
  readonly closes: boolean;
}

/** The place of a reply among those of its connection; null as long as it is not known. */
export interface ReplyPlace {
  reply: Reply | null;
}

/** Replies that a client may let wait, before nothing more is read of it. */
const OWED_MAX = 1_000;

/** A client's connection: sends replies in the order of the requests, several at once where they are there. */
export class Connection implements RpcCaller {
  /** Came when the server had all the connections that it takes: gets one refusal. */
  readonly surplus: boolean;
  readonly #socket: Socket;
  readonly #budget: ByteBudget;
  #owed: ReplyPlace[] = [];
  /** Of bodies of replies that the client has not taken yet. */
  #held_bytes = 0;
  /** Nothing is read: the server has no time, or the client takes no replies. */
  #paused = false;
  #clogged = false;
  /** The client has finished sending. A half-close and a full close look the same until a write fails. */
  #ended = false;
  readonly #on_gone = new Set<() => void>();

  constructor(socket: Socket, surplus: boolean, budget: ByteBudget) {
    this.surplus = surplus;
    this.#socket = socket;
    this.#budget = budget;
    socket.once('close', () => {
      this.#release(this.#held_bytes);
      this.#notifyGone();
    });
    socket.once('end', () => {
      this.#ended = true;
      this.#notifyGone();
      if (this.#owed.length === 0) this.end();
    });
    socket.on('drain', () => this.#unclog());
  }

  onGone(callback: () => void): () => void {
    if (this.gone) queueMicrotask(callback);
    this.#on_gone.add(callback);
    return () => this.#on_gone.delete(callback);
  }

  get gone(): boolean {
    return this.#ended || this.#socket.destroyed;
  }

  /** No reply can be sent any more. */
  get destroyed(): boolean {
    return this.#socket.destroyed;
  }

  /** Replies that the client waits for. */
  get owed(): number {
    return this.#owed.length;
  }

  /** Reads nothing more until `resume`. */
  pause(): void {
    this.#paused = true;
    this.#socket.pause();
  }

  resume(): void {
    this.#paused = false;
    if (!this.#clogged) this.#socket.resume();
  }

  /** Keeps a place for the reply to the next request. */
  owe(): ReplyPlace {
    const place = { reply: null };
    this.#owed.push(place);
    return place;
  }

  /** Sends a reply, once those before it have left. One that has gone gets none. */
  send(place: ReplyPlace, reply: Reply): void {
    if (this.#socket.destroyed) return;
    place.reply = reply;
    this.#held_bytes += reply.body_bytes;
    this.#budget.hold(reply.body_bytes);
    // What else is answered by then goes with it.
    if (this.#owed[0] === place) process.nextTick(() => this.#flush());
  }

  /** Reads nothing more of a client that sends and does not read, until it does. */
  checkFlow(): void {
    if (this.#clogged || !this.#isFull()) return;
    this.#clogged = true;
    this.#socket.pause();
  }

  /** Closes the connection once the client has taken what was sent. */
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
    for (const { reply } of this.#owed) {
      if (reply === null || closes) break;
      socket.write(reply.head, 'latin1', () => this.#release(reply.body_bytes));
      for (const part of reply.body) socket.write(part);
      sent += 1;
      closes = reply.closes;
    }
    socket.uncork();
    this.#owed = this.#owed.slice(sent);
    if (closes || (this.#ended && this.#owed.length === 0)) this.end();
    else this.#unclog();
  }

  #notifyGone(): void {
    for (const callback of this.#on_gone) callback();
    this.#on_gone.clear();
  }

  #unclog(): void {
    if (!this.#clogged || this.#isFull()) return;
    this.#clogged = false;
    if (!this.#paused) this.#socket.resume();
  }

  #isFull(): boolean {
    return this.#owed.length >= OWED_MAX || this.#socket.writableNeedDrain;
  }

  #release(bytes: number): void {
    const released = Math.min(bytes, this.#held_bytes);
    this.#held_bytes -= released;
    this.#budget.release(released);
  }
}

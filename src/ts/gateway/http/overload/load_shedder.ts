/**
 * Keeps a gateway responsive when sends need more CPU time than it has. While the gateway keeps up, requests go
 * straight to the HTTP server, and this file just tracks which connections are between two requests.
 *
 * The gateway has *fallen behind* if a turn of the event loop has no time left, or sends are waiting. It then offers reads
 * to the shedder (paced_input.ts). If a read begins a send, the shedder takes it before the HTTP server has parsed it, and
 * puts it into the backlog of sends (send_backlog.ts). Health checks and the requests of workers thus overtake the sends.
 * The backlog decides what becomes of each one, and the shedder carries that out:
 *
 * - A send that is *started* goes to the HTTP server, which parses and checks it like any other request.
 * - A send that is *refused* gets a prepared `overloaded` reply, and its bytes are dropped. The HTTP server never sees
 *   it, so nothing is stored, and the refusal costs little more than a read and a write.
 *
 * The shedder takes a send only from an idle connection, because its refusal would otherwise overtake an earlier reply,
 * or the read might be part of a body. Whatever it does not take stays on the usual path to the HTTP server.
 *
 * If several connections without TLS wait to be accepted, the gateway offers their first bytes to the shedder before it
 * creates their sockets. It does so whether or not it has fallen behind.
 */
import type { ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import type { SendBacklog } from './send_backlog.js';
import { peekSend, type Refusal, type SendMatcher, type UnparsedSend } from './unparsed_send.js';

/** A socket reads up to this many bytes at once, and a waiting send counts as at most one such read. */
const READ_BYTES_MAX = 64 * 1024;

/** What the shedder knows about one socket. */
interface Connection {
  /** The number of requests that the HTTP server has begun and not answered. */
  requests: number;
  /** Whether the HTTP server is known to be between two requests, with all replies sent. It never sees refused sends. */
  is_idle: boolean;
  /** Whether the shedder has ever refused a send on this connection. */
  has_refused: boolean;
  /**
   * Set while a send from the backlog runs. It must be called exactly once, when the send has its reply or has lost its
   * socket, because the backlog counts the sends in progress.
   */
  onSendEnd: (() => void) | undefined;
}

/** The input of a socket whose send waits in the backlog. */
export interface WaitingInput {
  /** Passes the input to the HTTP server. */
  readonly resume: () => void;
  /** Drops this many bytes, also if they are yet to arrive, and continues behind them. */
  readonly skip: (bytes: number) => void;
}

/** A new connection of which the gateway has just the file descriptor. Creating a socket costs more than a refusal. */
export interface ConnectionWithoutSocket {
  /** Passes the connection and its first `bytes` to the HTTP server. Returns the socket, unless the server has closed. */
  readonly open: (bytes: number) => Socket | undefined;
  /** Writes the reply, and closes the connection. */
  readonly answer: (reply: Uint8Array) => void;
}

/** Moves the sends of one server's connections to a backlog, and writes their refusals. */
export class LoadShedder {
  readonly #backlog: SendBacklog;
  readonly #matchers: readonly SendMatcher[];
  readonly #onRefusal: (refusal: Refusal, waited_ms: number) => void;
  readonly #connections = new WeakMap<Duplex, Connection>();

  constructor(
    backlog: SendBacklog,
    matchers: readonly SendMatcher[],
    onRefusal: (refusal: Refusal, waited_ms: number) => void,
  ) {
    this.#backlog = backlog;
    this.#matchers = matchers;
    this.#onRefusal = onRefusal;
  }

  /** Whether sends are waiting. A new send must then join them, even if the gateway has time for it. */
  get has_backlog(): boolean {
    return !this.#backlog.is_empty;
  }

  /** Call this for each new connection. */
  add(socket: Socket): void {
    const connection = { requests: 0, is_idle: socket.readableLength === 0, has_refused: false, onSendEnd: undefined };
    this.#connections.set(socket, connection);
    socket.on('close', () => endSend(connection));
  }

  /** Call this before the HTTP server gets input. */
  noteInput(socket: Socket): void {
    const connection = this.#connections.get(socket);
    if (connection !== undefined) connection.is_idle = false;
  }

  /** Call this for each request that the HTTP server has parsed. */
  noteRequest(response: ServerResponse): void {
    const connection = this.#connections.get(response.req.socket);
    if (connection === undefined) return;
    connection.requests += 1;
    response.on('finish', () => {
      connection.requests -= 1;
      // A reply may precede the end of its request's body. The connection is then not idle until a later reply.
      connection.is_idle = connection.requests === 0 && response.req.complete;
      endSend(connection);
    });
  }

  /**
   * Whether a connection is idle and has had a refusal. The HTTP server may have seen no request on it, and then
   * raises `ERR_HTTP_REQUEST_TIMEOUT`. The caller ignores that error, because the client has behaved correctly.
   */
  isIdleAfterRefusal(socket: Duplex): boolean {
    const connection = this.#connections.get(socket);
    return connection?.is_idle === true && connection.has_refused;
  }

  /**
   * Puts the send with which a read begins into the backlog, and returns true. The shedder later calls one of the
   * functions of `input`. It returns false if the connection is not idle or has too many unsent replies, if the read is
   * no send or has further requests behind the send, or if the backlog has no memory for it.
   */
  takeSend(socket: Socket, read: Buffer, input: WaitingInput): boolean {
    const connection = this.#connections.get(socket);
    // A client that does not read its replies is left to the backpressure of the HTTP server.
    if (connection?.is_idle !== true || socket.writableNeedDrain) return false;
    const send = peekSend(read, this.#matchers);
    if (send === undefined) return false;
    const arrived_ms = performance.now();
    const start = (onEnd: () => void): void => {
      if (socket.destroyed) onEnd();
      else connection.onSendEnd = onEnd;
      input.resume();
    };
    const refuse = (): void => {
      connection.has_refused = true;
      writeRefusal(socket, send);
      // A refusal keeps the connection open, unless the client has asked to close it or the send's length is unknown.
      input.skip(send.is_last ? Infinity : send.bytes);
      this.#onRefusal(send.target.refusal, performance.now() - arrived_ms);
    };
    const is_first = socket.bytesRead === read.length;
    // The announced size of head and body counts, up to a full read. With TLS the first read is often just the head, and
    // the socket makes one more read before it stops.
    const bytes = send.bytes === Infinity ? read.length : Math.min(send.bytes, READ_BYTES_MAX);
    return this.#backlog.add(send.target.queue, { bytes, arrived_ms, is_first, start, refuse });
  }

  /**
   * Like `takeSend`, for the bytes that have arrived on a new connection. It takes them only if they are one whole send.
   * A refusal always closes such a connection.
   */
  takeSendWithoutSocket(arrived: Buffer, { open, answer }: ConnectionWithoutSocket): boolean {
    const send = peekSend(arrived, this.#matchers);
    if (send?.bytes !== arrived.length) return false;
    const { queue, refusal } = send.target;
    const arrived_ms = performance.now();
    const start = (onEnd: () => void): void => {
      const socket = open(send.bytes);
      const connection = socket && this.#connections.get(socket);
      if (connection === undefined) onEnd();
      else connection.onSendEnd = onEnd;
    };
    const refuse = (): void => {
      answer(refusal.closing);
      this.#onRefusal(refusal, performance.now() - arrived_ms);
    };
    // The send's bytes stay in the kernel, so they do not count as memory. The limit on connections bounds them.
    return this.#backlog.add(queue, { bytes: 0, arrived_ms, is_first: true, start, refuse });
  }
}

function endSend(connection: Connection): void {
  connection.onSendEnd?.();
  connection.onSendEnd = undefined;
}

function writeRefusal(socket: Socket, { target: { refusal }, is_last }: UnparsedSend): void {
  if (!socket.writable) return;
  socket.write(is_last ? refusal.closing : refusal.keeping_open);
  if (is_last) socket.destroySoon();
}

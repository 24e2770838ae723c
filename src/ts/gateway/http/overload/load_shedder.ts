/**
 * Keeps a gateway responsive when sends need more CPU time than it has. It takes them off their connections before the
 * HTTP server parses them, so that probes and workers pass them, and a refusal costs little more than a read and a write.
 */
import type { ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import type { SendBacklog } from './send_backlog.js';
import { peekSend, type Refusal, type SendMatcher, type UnparsedSend } from './unparsed_send.js';

/** A socket reads up to this many bytes at once, and continues behind the head of a send that waits. */
const READ_BYTES_MAX = 64 * 1024;

interface Connection {
  /** The requests that the HTTP server has begun and not answered. */
  requests: number;
  /** Whether the next byte begins a request, and all earlier ones have their replies. */
  is_idle: boolean;
  has_refused: boolean;
  /** Tells the backlog that the send which it has started is over. */
  onSendEnd: (() => void) | undefined;
}

/** The input of a connection, whose first read is waiting. */
export interface HeldInput {
  /** Passes the input to the HTTP server. */
  readonly resume: () => void;
  /** Drops this many bytes, also if they are yet to arrive, and continues behind them. */
  readonly skip: (bytes: number) => void;
}

/** A new connection that has no socket yet. */
export interface HeldConnection {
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

  /** Whether sends are waiting, which a new one must not pass. */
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
      connection.is_idle = connection.requests === 0 && response.req.complete;
      endSend(connection);
    });
  }

  /** Whether a connection is in use, although the HTTP server may have seen no request on it. */
  isIdleAfterRefusal(socket: Duplex): boolean {
    const connection = this.#connections.get(socket);
    return connection?.is_idle === true && connection.has_refused;
  }

  /** Returns true if a read begins a send that now waits. One of the functions of `input` is then called later. */
  hold(socket: Socket, read: Buffer, input: HeldInput): boolean {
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
      input.skip(send.is_last ? Infinity : send.bytes);
      this.#onRefusal(send.target.refusal, performance.now() - arrived_ms);
    };
    const is_first = socket.bytesRead === read.length;
    // With TLS, the first read is one record, in which many clients put only the head.
    const bytes = send.bytes === Infinity ? read.length : Math.min(send.bytes, READ_BYTES_MAX);
    return this.#backlog.add(send.target.queue, { bytes, arrived_ms, is_first, start, refuse });
  }

  /** Like `hold`, for the bytes that have arrived on a new connection. They must be a whole send. */
  holdWithoutSocket(arrived: Buffer, { open, answer }: HeldConnection): boolean {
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
    // The send stays in the kernel, so only the limit on connections bounds it.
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

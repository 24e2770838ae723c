/** Tracks the requests in flight, to bound their memory, to notice clients that hang up, and to close gracefully. */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { ApiError } from './problem.js';

/** The memory that a request needs besides its body and its reply. This bounds the number of requests. */
const REQUEST_OVERHEAD_BYTES = 8 * 1024;
const NO_BYTES = Buffer.alloc(0);

/** The requests in flight on one gateway. */
export class Traffic {
  readonly #bytes_max: number;
  readonly #exchanges = new Set<Exchange>();
  /** The pipelined requests of each connection. Node.js does not close their responses when the connection breaks. */
  readonly #pipelined = new WeakMap<Socket, Set<() => void>>();
  #bytes = 0;
  #is_closing = false;
  #onDrained: (() => void) | undefined;

  constructor(bytes_max: number) {
    this.#bytes_max = bytes_max;
  }

  get is_closing(): boolean {
    return this.#is_closing;
  }

  /** The size of the requests and replies in flight. */
  get bytes(): number {
    return this.#bytes;
  }

  /** Starts to track a request. The caller must call `end` on the result once it has handled the request. */
  begin(request: IncomingMessage, response: ServerResponse): Exchange {
    const exchange = new Exchange(this, request, response);
    this.#exchanges.add(exchange);
    return exchange;
  }

  /** Throws ApiError if the gateway should take on no more work. */
  checkCapacity(): void {
    if (this.#bytes <= this.#bytes_max) return;
    throw new ApiError('overloaded', 'the server has too many requests in flight: try again later');
  }

  /** Ends the long polls, and resolves once no request is in flight. */
  drain(): Promise<void> {
    this.#is_closing = true;
    for (const exchange of this.#exchanges) exchange.interrupt();
    return new Promise((resolve) => {
      this.#onDrained = resolve;
      if (this.#exchanges.size === 0) resolve();
    });
  }

  /** For `Exchange`: counts more bytes as in flight. */
  add(bytes: number): void {
    this.#bytes += bytes;
  }

  /** For `Exchange`: forgets a request and its bytes. */
  remove(exchange: Exchange, bytes: number): void {
    this.#bytes -= bytes;
    this.#exchanges.delete(exchange);
    if (this.#exchanges.size === 0) this.#onDrained?.();
  }

  /** For `Exchange`: calls `onClose` when a response has been written or its connection has broken. */
  watch(socket: Socket, response: ServerResponse, onClose: () => void): void {
    response.on('close', onClose);
    if (response.socket !== null) return;
    const waiting = this.#pipelined.get(socket) ?? new Set();
    if (!this.#pipelined.has(socket)) {
      this.#pipelined.set(socket, waiting);
      socket.on('close', () => {
        for (const notify of waiting) notify();
      });
    }
    waiting.add(onClose);
    response.on('close', () => waiting.delete(onClose));
  }
}

/** One request and its reply. It is in flight until the handler has ended and the reply is written or lost. */
export class Exchange {
  readonly #traffic: Traffic;
  readonly #request: IncomingMessage;
  readonly #response: ServerResponse;
  readonly #socket: Socket;
  #bytes = 0;
  /** The number of things that keep the exchange in flight: the handler, the response and a running `undo`. */
  #holds = 2;
  #is_closed = false;
  #is_delivered = false;
  #is_interrupted = false;
  #interruption: AbortController | undefined;
  #undo: (() => Promise<unknown>) | undefined;

  constructor(traffic: Traffic, request: IncomingMessage, response: ServerResponse) {
    this.#traffic = traffic;
    this.#request = request;
    this.#response = response;
    this.#socket = request.socket;
    this.count(REQUEST_OVERHEAD_BYTES);
    if (this.#socket.destroyed) this.#close();
    else traffic.watch(this.#socket, response, () => this.#close());
  }

  /** Fires when the client hangs up or the gateway closes. */
  get signal(): AbortSignal {
    this.#interruption ??= new AbortController();
    if (this.#is_closed || this.#is_interrupted || this.#traffic.is_closing) this.#interruption.abort();
    return this.#interruption.signal;
  }

  /** Fires the signal, also for a handler that asks for it later. */
  interrupt(): void {
    this.#is_interrupted = true;
    this.#interruption?.abort();
  }

  /** Counts bytes as in flight until the exchange ends. */
  count(bytes: number): void {
    this.#bytes += bytes;
    this.#traffic.add(bytes);
  }

  /** Reads the request's body. Rejects with ApiError, after which Node.js discards the rest of the body. */
  readBody(bytes_max: number): Promise<Buffer> {
    const request = this.#request;
    const { 'content-length': declared = '0', 'transfer-encoding': chunked } = request.headers;
    if (declared === '0' && chunked === undefined) return Promise.resolve(NO_BYTES);
    return new Promise((resolve, reject) => {
      const chunks: Buffer[] = [];
      let length = 0;
      const onData = (chunk: Buffer): void => {
        try {
          length += chunk.length;
          checkLength(length, bytes_max);
          this.count(chunk.length);
          this.#traffic.checkCapacity();
          chunks.push(chunk);
        } catch (error) {
          request.off('data', onData);
          chunks.length = 0;
          reject(error);
        }
      };
      const onClose = (): void => {
        if (!request.readableEnded) reject(new ApiError('invalid_request', 'the body of the request is incomplete'));
      };
      checkLength(Number(declared), bytes_max);
      if (request.destroyed) onClose();
      request.on('data', onData);
      request.on('end', () => resolve((chunks.length === 1 ? chunks[0] : undefined) ?? Buffer.concat(chunks)));
      request.on('close', onClose);
    });
  }

  /** Calls `undo` if the connection breaks before the whole reply has been passed to the operating system. */
  ifUndelivered(undo: () => Promise<unknown>): void {
    this.#undo = undo;
    // Node.js also emits this event after a failed write.
    this.#response.prependListener('finish', () => {
      this.#is_delivered = !this.#socket.destroyed && this.#socket.errored === null;
    });
    if (this.#is_closed) this.#runUndo();
  }

  /** Reports that the handler has ended. */
  end(): void {
    this.#release();
  }

  #close(): void {
    if (this.#is_closed) return;
    this.#is_closed = true;
    if (!this.#response.writableEnded) this.interrupt();
    if (!this.#is_delivered) this.#runUndo();
    this.#release();
  }

  #runUndo(): void {
    if (this.#undo === undefined) return;
    this.#holds += 1;
    const release = (): void => this.#release();
    this.#undo().then(release, release);
  }

  #release(): void {
    this.#holds -= 1;
    if (this.#holds === 0) this.#traffic.remove(this, this.#bytes);
  }
}

function checkLength(bytes: number, bytes_max: number): void {
  if (bytes <= bytes_max) return;
  throw new ApiError('request_too_large', `the body of this request may have at most ${bytes_max} bytes`);
}

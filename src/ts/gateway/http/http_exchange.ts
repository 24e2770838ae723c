import { once } from 'node:events';
import type { IncomingMessage, OutgoingHttpHeaders, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { FastifyReply } from 'fastify';
import { concatInTurns } from '../../common/throttling/turn_budget.js';
import { AT_ONCE_BYTES_MAX } from '../api/encodings/json_body.js';
import { type AttemptTimes, type ChangeOptions, Exchange } from '../api/exchange.js';
import { ApiError } from '../api/problem.js';
import type { Traffic } from '../api/traffic.js';
import { beginChange, stampedTimes } from './change.js';
import { payloadsOf } from './encodings.js';

const NO_BYTES = Buffer.alloc(0);
/** Node.js undoes only `chunked`, so another transfer coding would become a part of the body. */
const PLAIN_TRANSFER = /^(?:[\s,]|identity|chunked)*$/i;
/** The pipelined requests of each connection. Node.js does not close their responses when the connection breaks. */
const PIPELINED = new WeakMap<Socket, Set<() => void>>();

/** An HTTP request and its reply. */
export class HttpExchange extends Exchange {
  readonly reply: FastifyReply;
  readonly #request: IncomingMessage;
  readonly #response: ServerResponse;
  readonly #socket: Socket;
  #is_delivered = false;
  #times: AttemptTimes | undefined;

  constructor(traffic: Traffic, reply: FastifyReply) {
    super(traffic, reply.request.raw.method === 'GET');
    this.reply = reply;
    this.payloads = payloadsOf(reply.request);
    this.#request = reply.request.raw;
    this.#response = reply.raw;
    this.#socket = this.#request.socket;
    if (this.#socket.destroyed) this.#onClose();
    else watch(this.#socket, this.#response, () => this.#onClose());
  }

  override get may_merge(): boolean {
    return true;
  }

  override get idempotency_key(): string | undefined {
    return this.#request.headers['idempotency-key']?.toString();
  }

  override get local_address(): { ip: string; port: number } | undefined {
    const { localAddress, localPort: port } = this.#socket;
    // A socket that listens on `::` shows an IPv4 address in the form of IPv6.
    const ip = localAddress?.replace(/^::ffff:(?=\d+\.)/, '');
    return ip === undefined || port === undefined ? undefined : { ip, port };
  }

  /** After a rejection, `discardUnreadBody` deals with the rest of the body. */
  readBody(bytes_max: number): Promise<Buffer> {
    const request = this.#request;
    const { 'content-length': declared = '0', 'transfer-encoding': chunked } = request.headers;
    if (declared === '0' && chunked === undefined) return Promise.resolve(NO_BYTES);
    if (chunked !== undefined && !PLAIN_TRANSFER.test(chunked)) {
      const problem = 'the body must not be compressed: Transfer-Encoding may only be chunked';
      return Promise.reject(new ApiError('unsupported_media_type', problem));
    }
    return new Promise((resolve, reject) => {
      const chunks: Buffer[] = [];
      let length = 0;
      const onData = (chunk: Buffer): void => {
        try {
          length += chunk.length;
          this.checkLength(length, bytes_max);
          this.countBody(chunk.length);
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
      this.checkLength(Number(declared), bytes_max);
      if (request.destroyed) onClose();
      request.on('data', onData);
      request.on('end', () => {
        if (length > AT_ONCE_BYTES_MAX) resolve(concatInTurns(chunks));
        else resolve((chunks.length === 1 ? chunks[0] : undefined) ?? Buffer.concat(chunks));
        chunks.length = 0;
      });
      request.on('close', onClose);
    });
  }

  protected override get times(): AttemptTimes {
    this.#times ??= stampedTimes(this.#request);
    return this.#times;
  }

  override beginChange(): Promise<ChangeOptions> {
    return beginChange(this.reply, () => this.now_ms);
  }

  /** A failure before the first part still gets a problem document. */
  override async replyInParts(
    media_type: string,
    parts: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  ): Promise<void> {
    const { reply, signal } = this;
    const response = this.#response;
    try {
      for await (const part of parts) {
        if (!response.headersSent) {
          // The buffers of nginx would hold parts back.
          reply.header('x-accel-buffering', 'no');
          reply.header('content-type', media_type).header('cache-control', 'no-store').hijack();
          response.writeHead(200, reply.getHeaders() as OutgoingHttpHeaders);
        }
        if (!response.write(part)) await once(response, 'drain', { signal });
      }
      response.end();
    } catch (error) {
      // The connection closes without the last chunk, so that any HTTP client notices that the reply is incomplete.
      if (response.headersSent && signal.aborted) response.destroy();
      else if (response.headersSent) response.socket?.destroySoon();
      throw error;
    }
  }

  override ifUndelivered(undo: () => Promise<unknown>): void {
    // Node.js also emits this event after a failed write.
    this.#response.prependListener('finish', () => {
      this.#is_delivered = !this.#socket.destroyed && this.#socket.errored === null;
    });
    super.ifUndelivered(undo);
  }

  #onClose(): void {
    if (!this.#response.writableEnded) this.interrupt();
    this.close(this.#is_delivered);
  }
}

/** Calls `onClose` when a response has been written or its connection has broken. */
function watch(socket: Socket, response: ServerResponse, onClose: () => void): void {
  response.on('close', onClose);
  if (response.socket !== null) return;
  const waiting = PIPELINED.get(socket) ?? new Set();
  if (!PIPELINED.has(socket)) {
    PIPELINED.set(socket, waiting);
    socket.on('close', () => {
      for (const notify of waiting) notify();
    });
  }
  waiting.add(onClose);
  response.on('close', () => waiting.delete(onClose));
}

import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { Exchange } from './exchange.js';
import { ApiError } from './problem.js';
import type { Traffic } from './traffic.js';

const NO_BYTES = Buffer.alloc(0);

/** An HTTP request and its reply. */
export class HttpExchange extends Exchange {
  readonly #request: IncomingMessage;
  readonly #response: ServerResponse;
  readonly #socket: Socket;
  #is_delivered = false;

  constructor(traffic: Traffic, request: IncomingMessage, response: ServerResponse) {
    super(traffic, request.method === 'GET');
    this.#request = request;
    this.#response = response;
    this.#socket = request.socket;
    if (this.#socket.destroyed) this.#onClose();
    else traffic.watch(this.#socket, response, () => this.#onClose());
  }

  /** After a rejection, Node.js discards the rest of the body. */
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
        resolve((chunks.length === 1 ? chunks[0] : undefined) ?? Buffer.concat(chunks));
        chunks.length = 0;
      });
      request.on('close', onClose);
    });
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

/** Runs the same bytes through `HttpReader` and through node:http, so that tests can compare the results. */
import { createServer, type IncomingMessage, type Server } from 'node:http';
import { Duplex } from 'node:stream';
import { setImmediate as turn } from 'node:timers/promises';
import { HEADER_BYTES_MAX } from '../../../../src/ts/rpc/limits.js';
import { HttpReader, type RequestListener } from '../../../../src/ts/rpc/server/http/http_reader.js';
import { type RequestHead, UnreadableRequest } from '../../../../src/ts/rpc/server/http/request_head.js';

/** A request as a parser understood it. */
export interface SeenRequest {
  readonly method: string;
  readonly target: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string;
}

/** The complete requests that a parser found, and whether it refused the input after them. */
export interface ParseResult {
  readonly requests: readonly SeenRequest[];
  readonly refused: boolean;
}

class Collector implements RequestListener {
  readonly requests: SeenRequest[] = [];
  #head: RequestHead | null = null;
  #body = '';

  onHead(head: RequestHead): void {
    this.#head = head;
    this.#body = '';
  }

  onBody(piece: Uint8Array): void {
    this.#body += Buffer.from(piece).toString('latin1');
  }

  onEnd(): void {
    const { method = '', target = '', fields = new Map() } = this.#head ?? {};
    this.requests.push({ method, target, headers: Object.fromEntries(fields), body: this.#body });
  }
}

/** Parses the pieces with `HttpReader`. */
export function parseWithReader(pieces: readonly Buffer[]): ParseResult {
  const collector = new Collector();
  const reader = new HttpReader(collector);
  try {
    for (const piece of pieces) reader.read(piece);
  } catch (error) {
    if (!(error instanceof UnreadableRequest)) throw error;
    return { requests: collector.requests, refused: true };
  }
  return { requests: collector.requests, refused: false };
}

/** Returns the input that `HttpReader` refuses: from the end of the last valid request through the offending byte. */
export function refusedPart(bytes: Buffer): string {
  const collector = new Collector();
  const reader = new HttpReader(collector);
  let begin = 0;
  let at = 0;
  try {
    for (; at < bytes.length; at += 1) {
      const { length } = collector.requests;
      reader.read(bytes.subarray(at, at + 1));
      if (collector.requests.length > length) begin = at + 1;
    }
  } catch (error) {
    if (!(error instanceof UnreadableRequest)) throw error;
  }
  return bytes.toString('latin1', begin, at + 1);
}

/** An in-memory socket. Pushed bytes are its input, and written bytes are discarded. */
class FakeSocket extends Duplex {
  refused = false;
  readonly requests: { readonly message: IncomingMessage; body: string }[] = [];

  override _read(): void {}

  override _write(_piece: unknown, _encoding: string, done: () => void): void {
    done();
  }
}

/** Parses input with a node:http server. */
export class NodeHttp {
  readonly #server: Server;

  constructor() {
    this.#server = createServer({ maxHeaderSize: HEADER_BYTES_MAX, requireHostHeader: false });
    const onRequest = (message: IncomingMessage): void => {
      const request = { message, body: '' };
      asFakeSocket(message.socket).requests.push(request);
      message.setEncoding('latin1').on('data', (text) => {
        request.body += text;
      });
      message.on('error', () => undefined);
    };
    for (const event of ['request', 'checkContinue', 'checkExpectation']) this.#server.on(event, onRequest);
    this.#server.on('clientError', (error: NodeJS.ErrnoException, socket) => {
      // `HttpReader` also ignores bytes after a connection's last request, so this error is not a refusal.
      if (error.code !== 'HPE_CLOSED_CONNECTION') asFakeSocket(socket).refused = true;
    });
    // Node.js drops a CONNECT request unless the server handles it, so it counts as refused.
    this.#server.on('connect', ({ socket }) => {
      asFakeSocket(socket).refused = true;
    });
  }

  async parse(pieces: readonly Buffer[]): Promise<ParseResult> {
    const socket = new FakeSocket();
    this.#server.emit('connection', socket);
    for (const piece of pieces) socket.push(piece);
    await turn();
    await turn();
    const whole = socket.requests.filter(({ message }) => message.complete);
    const requests = whole.map(({ message, body }) => ({
      method: message.method ?? '',
      target: message.url ?? '',
      headers: joinedHeaders(message.rawHeaders),
      body,
    }));
    socket.destroy();
    return { requests, refused: socket.refused };
  }
}

function asFakeSocket(socket: Duplex): FakeSocket {
  if (!(socket instanceof FakeSocket)) throw new Error('the socket is not a FakeSocket');
  return socket;
}

function joinedHeaders(raw: readonly string[]): Record<string, string> {
  const headers: Record<string, string> = {};
  for (let i = 0; i < raw.length; i += 2) {
    const name = (raw[i] ?? '').toLowerCase();
    const value = raw[i + 1] ?? '';
    headers[name] = name in headers ? `${headers[name]}, ${value}` : value;
  }
  return headers;
}

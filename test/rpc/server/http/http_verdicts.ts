/** What HTTP readers make of the same bytes: ours, and that of Node.js. */
import { createServer, type IncomingMessage, type Server } from 'node:http';
import { Duplex } from 'node:stream';
import { setImmediate as turn } from 'node:timers/promises';
import { HEADER_BYTES_MAX } from '../../../../src/ts/rpc/limits.js';
import { HttpReader, type RequestListener } from '../../../../src/ts/rpc/server/http/http_reader.js';
import { type RequestHead, UnreadableRequest } from '../../../../src/ts/rpc/server/http/request_head.js';

export interface SeenRequest {
  readonly method: string;
  readonly target: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string;
}

/** The requests that came whole, and whether something was refused behind them. */
export interface Verdict {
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

/** That of HttpReader. */
export function ourVerdict(pieces: readonly Buffer[]): Verdict {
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

/** What HttpReader refuses: from behind the last good request to the byte that was too much. */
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

/** A connection without a network: what is pushed arrives, what is written is lost. */
class Wire extends Duplex {
  refused = false;
  readonly requests: { readonly message: IncomingMessage; body: string }[] = [];

  override _read(): void {}

  override _write(_piece: unknown, _encoding: string, done: () => void): void {
    done();
  }
}

/** That of `node:http`. */
export class NodeHttp {
  readonly #server: Server;

  constructor() {
    this.#server = createServer({ maxHeaderSize: HEADER_BYTES_MAX, requireHostHeader: false });
    const onRequest = (message: IncomingMessage): void => {
      const request = { message, body: '' };
      wireOf(message.socket).requests.push(request);
      message.setEncoding('latin1').on('data', (text) => {
        request.body += text;
      });
      message.on('error', () => undefined);
    };
    for (const event of ['request', 'checkContinue', 'checkExpectation']) this.#server.on(event, onRequest);
    this.#server.on('clientError', (error: NodeJS.ErrnoException, socket) => {
      // Bytes behind a request that was the last one belong to nobody.
      if (error.code !== 'HPE_CLOSED_CONNECTION') wireOf(socket).refused = true;
    });
    // A CONNECT that nobody waits for gets no answer.
    this.#server.on('connect', ({ socket }) => {
      wireOf(socket).refused = true;
    });
  }

  async verdict(pieces: readonly Buffer[]): Promise<Verdict> {
    const wire = new Wire();
    this.#server.emit('connection', wire);
    for (const piece of pieces) wire.push(piece);
    await turn();
    await turn();
    const whole = wire.requests.filter(({ message }) => message.complete);
    const requests = whole.map(({ message, body }) => ({
      method: message.method ?? '',
      target: message.url ?? '',
      headers: joinedHeaders(message.rawHeaders),
      body,
    }));
    wire.destroy();
    return { requests, refused: wire.refused };
  }
}

function wireOf(socket: Duplex): Wire {
  if (!(socket instanceof Wire)) throw new Error('all connections here are wires');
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

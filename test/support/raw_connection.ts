import { once } from 'node:events';
import { connect, type Socket } from 'node:net';

/** A reply as it came over the wire. Header names are in lower case. */
export interface RawReply {
  readonly status_line: string;
  readonly headers: ReadonlyMap<string, string>;
  readonly body: Buffer;
}

/** A TCP client that sends exact bytes, and parses HTTP replies that have a Content-Length. */
export class RawConnection {
  readonly socket: Socket;
  #received: Buffer = Buffer.alloc(0);
  #ended = false;
  #wake: () => void = () => undefined;

  private constructor(socket: Socket) {
    this.socket = socket;
    socket.on('data', (piece) => {
      this.#received = Buffer.concat([this.#received, piece]);
      this.#wake();
    });
    // Ignore errors: a reset also emits 'close'.
    socket.on('error', () => undefined);
    socket.on('close', () => {
      this.#ended = true;
      this.#wake();
    });
  }

  static async open(port: number): Promise<RawConnection> {
    const socket = connect({ port, host: '127.0.0.1', noDelay: true });
    const connection = new RawConnection(socket);
    await once(socket, 'connect');
    return connection;
  }

  send(...pieces: readonly (Uint8Array | string)[]): void {
    for (const piece of pieces) this.socket.write(piece);
  }

  /** Reads the next reply. Throws if the connection ends first, or if the reply has no Content-Length. */
  async reply(): Promise<RawReply> {
    for (;;) {
      const reply = parseReply(this.#received);
      if (reply !== null) {
        this.#received = this.#received.subarray(reply.bytes);
        return reply;
      }
      if (this.#ended)
        throw new Error(`the connection ended after ${JSON.stringify(this.#received.toString('latin1'))}`);
      await this.#change();
    }
  }

  /** Sends a request in the given pieces and waits for its reply. */
  exchange(...pieces: readonly Uint8Array[]): Promise<RawReply> {
    this.send(...pieces);
    return this.reply();
  }

  close(): void {
    this.socket.destroy();
  }

  /** Waits for the server to close the connection, and resolves to the unread bytes as text. */
  async end(): Promise<string> {
    while (!this.#ended) await this.#change();
    return this.#received.toString('latin1');
  }

  #change(): Promise<void> {
    return new Promise((resolve) => {
      this.#wake = resolve;
    });
  }
}

/**
 * Parses the reply at the start of `bytes`, or returns null if it is incomplete. The result's `bytes` is its length.
 */
export function parseReply(bytes: Buffer): (RawReply & { readonly bytes: number }) | null {
  const head_end = bytes.indexOf('\r\n\r\n');
  if (head_end < 0) return null;
  const [status_line = '', ...lines] = bytes.toString('latin1', 0, head_end).split('\r\n');
  const headers = new Map(lines.map((line) => splitHeader(line)));
  // An interim answer (1xx) never has a body.
  const length = / 1\d\d /.test(status_line) ? '0' : headers.get('content-length');
  if (length === undefined) throw new Error(`a reply without Content-Length: ${status_line}`);
  const start = head_end + 4;
  const end = start + Number(length);
  if (bytes.length < end) return null;
  return { status_line, headers, body: bytes.subarray(start, end), bytes: end };
}

function splitHeader(line: string): [string, string] {
  const colon = line.indexOf(':');
  return [line.slice(0, colon).toLowerCase(), line.slice(colon + 1).trim()];
}

/** Builds an HTTP request in the format of the C++ original's clients. */
export function request(
  path: string,
  body: Uint8Array | string,
  headers: readonly string[] = ['Connection: Keep-Alive'],
): Buffer {
  const bytes = Buffer.from(body);
  const lines = [`POST /phxqueue_phxrpc/${path} HTTP/1.0`, ...headers, `Content-Length: ${bytes.length}`, '', ''];
  return Buffer.concat([Buffer.from(lines.join('\r\n')), bytes]);
}

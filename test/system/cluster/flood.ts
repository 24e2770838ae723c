import { connect, type Socket } from 'node:net';

/** A connection gets no more requests while its write buffer exceeds this size. */
const UNWRITTEN_BYTES_MAX = 256 * 1024;
const TICK_MS = 10;

/**
 * An open-loop load generator. It repeats one request over many connections at a fixed rate and never waits for
 * replies, which is the worst case for a server. It reopens connections that close.
 */
export class Flood {
  readonly #port: number;
  readonly #request: Buffer;
  readonly #sockets: (Socket | null)[];
  readonly #results = new Map<string, number>();
  #timer: NodeJS.Timeout | null = null;
  #offered = 0;
  #stopped = false;

  constructor(port: number, request: Buffer, connections: number) {
    this.#port = port;
    this.#request = request;
    this.#sockets = new Array<Socket | null>(connections).fill(null);
  }

  /** The number of requests written so far. */
  get offered(): number {
    return this.#offered;
  }

  /** The number of replies so far, by result code. */
  get results(): ReadonlyMap<string, number> {
    return this.#results;
  }

  start(requests_per_s: number): void {
    for (const index of this.#sockets.keys()) this.#open(index);
    const burst_size = Math.max(1, Math.ceil((requests_per_s * TICK_MS) / 1000 / this.#sockets.length));
    const burst = Buffer.concat(new Array<Buffer>(burst_size).fill(this.#request));
    this.#timer = setInterval(() => {
      for (const socket of this.#sockets) {
        if (socket === null || !socket.writable || socket.writableLength > UNWRITTEN_BYTES_MAX) continue;
        socket.write(burst);
        this.#offered += burst_size;
      }
    }, TICK_MS);
  }

  stop(): void {
    this.#stopped = true;
    if (this.#timer !== null) clearInterval(this.#timer);
    for (const socket of this.#sockets) socket?.destroy();
  }

  #open(index: number): void {
    const socket = connect({ port: this.#port, host: '127.0.0.1', noDelay: true });
    this.#sockets[index] = socket;
    let rest = '';
    socket.setEncoding('latin1').on('data', (text: string) => {
      rest += text;
      const end = rest.lastIndexOf('\r\n');
      for (const [, result = ''] of rest.slice(0, end + 1).matchAll(/X-PHXRPC-Result: (-?\d+)\r/g)) {
        this.#results.set(result, (this.#results.get(result) ?? 0) + 1);
      }
      rest = rest.slice(end + 1);
    });
    // The close handler deals with resets too.
    socket.on('error', () => undefined);
    socket.on('close', () => {
      if (!this.#stopped) this.#open(index);
    });
  }
}

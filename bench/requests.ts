/**
 * `npm run bench -- requests`: the cost of a request in the RPC server alone. The server runs in a child process, with
 * a method that replies at once. The clients only write prebuilt requests and count the bytes of the replies.
 */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { RpcServer } from '../src/ts/rpc/server/server.js';
import { fixed, printTable } from './common/output.js';

const USAGE = `usage: npm run bench -- requests [--connections N,...] [--pipelined N,...] [--seconds S]

  --connections N,...  connections of clients (1,100)
  --pipelined N,...    requests that each client sends before it reads the replies (1,16)
  --seconds S          how long each row is measured, after a warm-up (3)`;

/** The argument that makes this program run as the server. */
const SERVE = 'serve';
const WARM_UP_MS = 1_000;
/** The sizes of an Add with one 100-byte item, and of its reply. */
const REQUEST_BODY = Buffer.alloc(170, 'x');
const REPLY_BODY = Buffer.alloc(5, 'x');

async function serve(): Promise<void> {
  const answer = { result: 0, body: [REPLY_BODY] };
  const server = await RpcServer.listen({
    host: '127.0.0.1',
    port: 0,
    service: 'store',
    logger: console,
    methods: { Add: async () => answer },
  });
  process.on('message', () => process.send?.(process.cpuUsage()));
  process.once('disconnect', () => server.close(0));
  process.send?.(server.port);
}

/** Repeatedly sends `pipelined` requests and waits for all their replies. */
class Client {
  replies = 0;
  readonly #socket: Socket;
  readonly #requests: Buffer;
  readonly #pipelined: number;
  /** The size of one reply; 0 until the first reply arrives. */
  #reply_bytes = 0;
  #received_bytes = 0;

  constructor(port: number, pipelined: number) {
    const head = `POST /phxqueue_phxrpc/store/Add HTTP/1.1\r\nhost: 127.0.0.1:${port}\r\nconnection: keep-alive\r\n`;
    const request = Buffer.concat([Buffer.from(`${head}content-length: ${REQUEST_BODY.length}\r\n\r\n`), REQUEST_BODY]);
    this.#requests = Buffer.concat(Array.from({ length: pipelined }, () => request));
    this.#pipelined = pipelined;
    this.#socket = connect({ host: '127.0.0.1', port, noDelay: true });
    this.#socket.on('data', (piece) => this.#onData(piece)).write(request);
  }

  close(): void {
    this.#socket.destroy();
  }

  #onData(piece: Buffer): void {
    if (this.#reply_bytes === 0) {
      // The first request was sent alone, and its reply fits into one packet.
      this.#reply_bytes = piece.length;
      this.#socket.write(this.#requests);
      return;
    }
    this.#received_bytes += piece.length;
    if (this.#received_bytes < this.#pipelined * this.#reply_bytes) return;
    this.#received_bytes = 0;
    this.replies += this.#pipelined;
    this.#socket.write(this.#requests);
  }
}

async function measure(connections: number, pipelined: number, seconds: number): Promise<string[]> {
  const server = fork(fileURLToPath(import.meta.url), [SERVE]);
  const [port] = await once(server, 'message');
  const clients = Array.from({ length: connections }, () => new Client(port, pipelined));
  const sample = async (): Promise<{ readonly cpu_us: number; readonly replies: number; readonly at_ms: number }> => {
    server.send('usage');
    const [{ user, system }] = await once(server, 'message');
    const replies = clients.reduce((sum, client) => sum + client.replies, 0);
    return { cpu_us: user + system, replies, at_ms: performance.now() };
  };
  await new Promise((resolve) => setTimeout(resolve, WARM_UP_MS));
  const before = await sample();
  await new Promise((resolve) => setTimeout(resolve, seconds * 1_000));
  const after = await sample();
  for (const client of clients) client.close();
  server.disconnect();
  await once(server, 'exit');
  const replies = after.replies - before.replies;
  const per_s = (replies * 1_000) / (after.at_ms - before.at_ms);
  return [String(connections), String(pipelined), fixed(per_s, 0), fixed((after.cpu_us - before.cpu_us) / replies, 1)];
}

async function main(): Promise<void> {
  const { values } = parseArgs({
    options: {
      connections: { type: 'string', default: '1,100' },
      pipelined: { type: 'string', default: '1,16' },
      seconds: { type: 'string', default: '3' },
      help: { type: 'boolean', default: false },
    },
  });
  const connections = values.connections.split(',').map(Number);
  const pipelined = values.pipelined.split(',').map(Number);
  const seconds = Number(values.seconds);
  const valid = [...connections, ...pipelined].every((value) => Number.isInteger(value) && value > 0) && seconds > 0;
  if (values.help || !valid) {
    console.error(USAGE);
    process.exitCode = values.help ? 0 : 1;
    return;
  }
  const rows: string[][] = [];
  for (const depth of pipelined) {
    for (const count of connections) rows.push(await measure(count, depth, seconds));
  }
  printTable(['connections', 'pipelined', 'requests/s', 'server CPU µs/request'], rows);
}

await (process.argv[2] === SERVE ? serve() : main());

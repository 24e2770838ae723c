/**
 * Impersonates a store replica by replaying recorded bytes, and records the bytes that a real replica sends back. In
 * the handshake, the dialing replica sends a hello, and its peer sends a hello reply or a refusal. The dialer then
 * sends status frames.
 */
import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import { until } from '../support/waiting.js';
import { Deployment, HOST } from './deployment.js';
import { LAYOUT, restore } from './released_data.js';

/** Size of a hello's header: the magic and a u32 length. */
export const HELLO_HEAD_BYTES = 12;
/** Size of a frame's header: a u32 length and a u32 checksum. */
export const FRAME_HEAD_BYTES = 8;
const STATUS_GROUP = 0xffff_ffff;

/** The parts of a handshake that one replica sends, in hexadecimal. */
export interface Handshake {
  readonly hello: string;
  readonly welcome?: string;
  /** A whole frame. */
  readonly status?: string;
  /** The answer to a hello with the wrong number of groups. */
  readonly refusal?: string;
  /** The one-byte answer to a status frame. */
  readonly alive?: string;
}

/** Reads a socket in pieces of known length. */
class Reader {
  #bytes = Buffer.alloc(0);
  readonly #socket: Socket;

  constructor(socket: Socket) {
    this.#socket = socket;
    socket.on('error', () => socket.destroy());
    socket.on('data', (chunk: Buffer) => {
      this.#bytes = Buffer.concat([this.#bytes, chunk]);
    });
  }

  async take(length: number): Promise<Buffer> {
    await until('the replica sends', () => this.#bytes.length >= length || this.#socket.destroyed);
    if (this.#bytes.length < length)
      throw new Error(`the replica closed the connection after ${JSON.stringify(`${this.#bytes}`)}`);
    const taken = this.#bytes.subarray(0, length);
    this.#bytes = this.#bytes.subarray(length);
    return taken;
  }

  /** Reads a header that has a u32 length at `length_at`, and then that many bytes. */
  async sized(head_bytes: number, length_at: number): Promise<Buffer> {
    const head = await this.take(head_bytes);
    return Buffer.concat([head, await this.take(head.readUInt32LE(length_at))]);
  }

  async rest(): Promise<Buffer> {
    await until('the replica closes the connection', () => this.#socket.destroyed);
    return this.#bytes;
  }
}

/**
 * Starts replica 1 or 2 of a build on the data folders of release 0.1.0, and impersonates the other replica with the
 * bytes of `peer`. Resolves to the parts that the real replica sends. It always sends a hello. If `peer` has a hello,
 * it also sends a hello reply (`welcome`) and a refusal. If `peer` has a hello reply, it also sends a status.
 */
export async function shakeHands(build: string, replica: 1 | 2, peer: Partial<Handshake>): Promise<Handshake> {
  const deployment = await Deployment.prepare(LAYOUT);
  const [server, impersonated] = [deployment.stores[replica - 1], deployment.stores[2 - replica]];
  const listener = createServer();
  const sockets: Socket[] = [];
  const callers: Socket[] = [];
  listener.on('connection', (socket) => callers.push(socket.on('error', () => socket.destroy())));
  try {
    if (server === undefined || impersonated === undefined) throw new Error('a store has three replicas');
    await restore(deployment, 'store');
    await once(listener.listen(impersonated.paxos_port, HOST), 'listening');
    server.start(build);
    await until('the replica dials its peer', () => callers.length > 0 || !server.running);
    const [caller] = callers;
    if (caller === undefined) throw new Error(`${server.name} exited: ${server.stderr}`);
    const incoming = new Reader(caller);
    const sent: Record<string, string> = {};
    const hello = (await incoming.sized(HELLO_HEAD_BYTES, 8)).toString('hex');
    const dial = (bytes: Buffer): [Socket, Reader] => {
      const socket = connect(server.paxos_port, HOST);
      sockets.push(socket);
      socket.write(bytes);
      return [socket, new Reader(socket)];
    };
    if (peer.welcome !== undefined) caller.write(Buffer.from(peer.welcome, 'hex'));
    if (peer.hello !== undefined) {
      const bytes = Buffer.from(peer.hello, 'hex');
      const [socket, answer] = dial(bytes);
      sent['welcome'] = (await answer.sized(1 + FRAME_HEAD_BYTES, 1)).toString('hex');
      if (peer.status !== undefined) {
        socket.write(Buffer.from(peer.status, 'hex'));
        sent['alive'] = (await answer.take(1)).toString('hex');
      }
      const [, refusal] = dial(Buffer.from(bytes.toString('latin1').replace('"groups":2', '"groups":9'), 'latin1'));
      sent['refusal'] = (await refusal.rest()).toString('hex');
    }
    if (peer.welcome !== undefined) {
      await until('the replica sends a status', async () => {
        const frame = await incoming.sized(FRAME_HEAD_BYTES, 0);
        sent['status'] = frame.toString('hex');
        return frame.readUInt32LE(FRAME_HEAD_BYTES + 4) === STATUS_GROUP;
      });
    }
    return { hello, ...sent };
  } finally {
    for (const socket of [...sockets, ...callers]) socket.destroy();
    listener.close();
    await deployment.remove();
  }
}

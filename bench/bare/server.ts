/**
 * A server process of `npm run bench -- bare`. Its arguments are a data folder, the request size, whether its file
 * grows and, for the leader, the ports of the two followers. It sends its own port to the parent process.
 */
import { connect, createServer, type Socket } from 'node:net';
import { assert } from '../../src/ts/errors.js';
import { GroupCommit } from './group_commit.js';
import { REPLY } from './messages.js';

const [folder = '', request_length = '', grow = '', ...followers] = process.argv.slice(2);
const request_bytes = Number(request_length);
const grows = grow === 'true';

/** Syncs the leader's bytes, and replies with the number of requests that are durable. */
function follow(leader: Socket): void {
  let durable_bytes = 0;
  const disk = new GroupCommit(folder, grows, (bytes) => {
    durable_bytes += bytes;
    const ack = Buffer.allocUnsafe(4);
    ack.writeUInt32LE(Math.floor(durable_bytes / request_bytes));
    leader.write(ack);
  });
  leader.on('data', (piece) => disk.add(piece));
}

/** Forwards requests to the followers, and answers each once two of the three processes have synced it. */
class Leader {
  /** The number of durable requests on each process. Index 0 is the leader. */
  readonly #durable = [0, 0, 0];
  readonly #disk: GroupCommit;
  readonly #followers: readonly Socket[];
  #pieces: Buffer[] = [];
  #durable_bytes = 0;
  /** The clients that wait for a reply, in request order. */
  #clients: Socket[] = [];
  #answered = 0;

  constructor(ports: readonly number[]) {
    this.#disk = new GroupCommit(folder, grows, (bytes) => {
      this.#durable_bytes += bytes;
      this.#stored(0, Math.floor(this.#durable_bytes / request_bytes));
    });
    this.#followers = ports.map((port, index) => {
      const follower = connect({ port, host: '127.0.0.1', noDelay: true });
      return follower.on('data', (ack) => this.#stored(index + 1, ack.readUInt32LE(ack.length - 4)));
    });
  }

  serve(client: Socket): void {
    let received_bytes = 0;
    client.on('data', (piece) => {
      if (this.#pieces.length === 0) setImmediate(() => this.#forward());
      this.#pieces.push(piece);
      received_bytes += piece.length;
      if (received_bytes % request_bytes === 0) this.#clients.push(client);
    });
    client.on('error', () => client.destroy());
  }

  /** Forwards and writes, as one batch, the bytes received in this event-loop turn. */
  #forward(): void {
    const together = Buffer.concat(this.#pieces);
    this.#pieces = [];
    for (const follower of this.#followers) follower.write(together);
    this.#disk.add(together);
  }

  #stored(disk: number, requests: number): void {
    this.#durable[disk] = requests;
    const [, by_majority = 0] = this.#durable.toSorted((a, b) => a - b);
    const answered = this.#clients.slice(0, by_majority - this.#answered);
    this.#clients = this.#clients.slice(answered.length);
    this.#answered += answered.length;
    for (const client of answered) client.write(REPLY);
  }
}

const leader = followers.length > 0 ? new Leader(followers.map(Number)) : null;
const server = createServer({ noDelay: true }, (socket) => (leader === null ? follow(socket) : leader.serve(socket)));
server.listen(0, '127.0.0.1', () => {
  const address = server.address();
  assert(address !== null && typeof address === 'object', 'the server has a TCP port');
  process.send?.(address.port);
});
process.once('disconnect', () => process.exit());

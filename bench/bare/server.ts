/**
 * One of the three processes of `npm run bench -- bare`. Its arguments: a folder for its file, how long each request is, whether the
 * file grows, and the ports of the two that follow it, if it leads. It tells its own port.
 */
import { connect, createServer, type Socket } from 'node:net';
import { assert } from '../../src/ts/errors.js';
import { GroupCommit } from './group_commit.js';
import { REPLY } from './messages.js';

const [folder = '', request_length = '', grow = '', ...followers] = process.argv.slice(2);
const request_bytes = Number(request_length);
const grows = grow === 'true';

/** Syncs what comes, and sends back how many requests of the connection are on the disk. */
function follow(leader: Socket): void {
  let durable_bytes = 0;
  const disk = new GroupCommit(folder, grows, (bytes) => {
    durable_bytes += bytes;
    const told = Buffer.allocUnsafe(4);
    told.writeUInt32LE(Math.floor(durable_bytes / request_bytes));
    leader.write(told);
  });
  leader.on('data', (piece) => disk.add(piece));
}

/** Requests that are on the disks of two of the three are answered. */
class Leader {
  /** By disk, how many are there; the own one is the first. */
  readonly #durable = [0, 0, 0];
  readonly #disk: GroupCommit;
  readonly #followers: readonly Socket[];
  #pieces: Buffer[] = [];
  #durable_bytes = 0;
  /** Who waits for an answer, in the order of the requests. */
  #clients: Socket[] = [];
  #answered = 0;

  constructor(ports: readonly number[]) {
    this.#disk = new GroupCommit(folder, grows, (bytes) => {
      this.#durable_bytes += bytes;
      this.#stored(0, Math.floor(this.#durable_bytes / request_bytes));
    });
    this.#followers = ports.map((port, index) => {
      const follower = connect({ port, host: '127.0.0.1', noDelay: true });
      return follower.on('data', (told) => this.#stored(index + 1, told.readUInt32LE(told.length - 4)));
    });
  }

  serve(client: Socket): void {
    let received_bytes = 0;
    client.on('data', (piece) => {
      if (this.#pieces.length === 0) setImmediate(() => this.#passOn());
      this.#pieces.push(piece);
      received_bytes += piece.length;
      if (received_bytes % request_bytes === 0) this.#clients.push(client);
    });
    client.on('error', () => client.destroy());
  }

  /** What came in one turn goes together. */
  #passOn(): void {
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
  assert(address !== null && typeof address === 'object', 'it listens at a port');
  process.send?.(address.port);
});
process.once('disconnect', () => process.exit());

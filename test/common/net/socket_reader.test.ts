import { EventEmitter, once } from 'node:events';
import { createServer, Socket } from 'node:net';
import test, { type ExecutionContext } from 'ava';
import { freePorts } from '../../../harness/free_ports.js';
import { readSocket } from '../../../src/ts/common/net/socket_reader.js';

const HOST = '127.0.0.1';

/** Connects `client` to a new server and returns the socket that the server accepted. */
async function connected(t: ExecutionContext, client: Socket): Promise<Socket> {
  const [port = 0] = await freePorts(1);
  const server = createServer({ noDelay: true });
  const accepted = new Promise<Socket>((resolve) => server.once('connection', resolve));
  await once(server.listen(port, HOST), 'listening');
  client.connect(port, HOST).setNoDelay();
  const other = await accepted;
  t.teardown(() => {
    client.destroy();
    other.destroy();
    server.close();
  });
  return other;
}

/** Emits 'bytes' for each read, with the text and its underlying ArrayBuffer. */
function arrivalsOf(socket: Socket): EventEmitter {
  const arrivals = new EventEmitter();
  readSocket(socket, (bytes) => arrivals.emit('bytes', bytes.toString(), bytes.buffer));
  return arrivals;
}

test('all accepted sockets read into the same buffer, and still report their end', async (t) => {
  const memory = new Set<unknown>();
  for (const texts of [['one', 'two'], ['three']]) {
    const client = new Socket();
    const accepted = await connected(t, client);
    const arrivals = arrivalsOf(accepted);
    for (const sent of texts) {
      const arrived = once(arrivals, 'bytes');
      client.write(sent);
      const [text, buffer] = await arrived;
      t.is(text, sent);
      memory.add(buffer);
    }
    const ended = once(accepted, 'end');
    client.end();
    await ended;
  }
  t.is(memory.size, 1, 'this Node.js release supports the shared buffer');
});

test('a paused socket is not read until it is resumed', async (t) => {
  const client = new Socket();
  const accepted = await connected(t, client);
  const arrivals = arrivalsOf(accepted);
  const first = once(arrivals, 'bytes');
  client.write('one');
  await first;
  accepted.pause();
  let paused = true;
  const second = once(arrivals, 'bytes');
  arrivals.once('bytes', () => t.false(paused));
  // A later write on a second connection is the barrier: without the pause, 'two' would be read before it.
  const other = new Socket();
  const other_arrivals = arrivalsOf(await connected(t, other));
  await new Promise((resolve) => client.write('two', resolve));
  const last = once(other_arrivals, 'bytes');
  other.write('three');
  await last;
  paused = false;
  accepted.resume();
  t.is((await second)[0], 'two');
});

test('falls back to data events for a socket that cannot use the shared buffer', async (t) => {
  const client = new Socket();
  // An unconnected socket has no handle on which to set the buffer.
  const arrivals = arrivalsOf(client);
  const accepted = await connected(t, client);
  const arrived = once(arrivals, 'bytes');
  accepted.write('one');
  t.is((await arrived)[0], 'one');
});

import { EventEmitter, once } from 'node:events';
import { createServer, Socket } from 'node:net';
import test, { type ExecutionContext } from 'ava';
import { freePorts } from '../../harness/free_ports.js';
import { readSocket } from '../../src/ts/common/socket_reader.js';

const HOST = '127.0.0.1';

/** Connects a socket; returns the other end, which the server accepted. */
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

/** Tells of what is read, as `bytes`: the text, and the memory that it came in. */
function arrivalsOf(socket: Socket): EventEmitter {
  const arrivals = new EventEmitter();
  readSocket(socket, (bytes) => arrivals.emit('bytes', bytes.toString(), bytes.buffer));
  return arrivals;
}

test('what accepted sockets read comes in the same memory again, up to its end', async (t) => {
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
  t.is(memory.size, 1, 'this release of Node.js lets them share memory');
});

test('a paused socket is read when it is resumed', async (t) => {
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
  // Behind it on a connection of its own: what came before would have been read by then.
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

test('a socket that cannot share memory is read all the same', async (t) => {
  const client = new Socket();
  // Not connected yet: there is nothing to set.
  const arrivals = arrivalsOf(client);
  const accepted = await connected(t, client);
  const arrived = once(arrivals, 'bytes');
  accepted.write('one');
  t.is((await arrived)[0], 'one');
});

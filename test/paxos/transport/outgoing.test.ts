/** Tests when the dialling side of a peer connection skips its reconnect backoff, and how long it waits for a handshake. */

import { once } from 'node:events';
import { createServer, Socket } from 'node:net';
import { mock } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import { freePorts } from '../../../harness/free_ports.js';
import { Outgoing } from '../../../src/ts/paxos/transport/outgoing.js';
import { HOST, reportOf } from './sockets.js';

/** Enough event loop turns for a redial to reach the peer. */
const TURNS = 200;

/** Dials a peer once, and waits until `answer` has closed the connection. Timers are mocked, so no backoff expires. */
async function dial(t: ExecutionContext, answer: (socket: Socket) => void) {
  mock.timers.enable({ apis: ['setTimeout'] });
  t.teardown(() => mock.timers.reset());
  const [paxos_port = 0] = await freePorts(1);
  const peer = { calls: 0 };
  const server = createServer((socket) => {
    peer.calls += 1;
    socket.on('error', () => undefined);
    answer(socket);
  }).listen(paxos_port, HOST);
  t.teardown(() => server.close());
  await once(server, 'listening');
  const ignore = (): void => undefined;
  const outgoing = new Outgoing(
    { id: 2, host: HOST, paxos_port },
    {
      identity: { cluster: 'test', replica: 1, groups: 1 },
      replicas: () => 2,
      report: () => reportOf(1),
      onAccepted: () => true,
      onRefused: ignore,
      onStatusAck: ignore,
      onLost: ignore,
    },
  );
  t.teardown(() => outgoing.close());
  outgoing.dial();
  const [socket] = await once(server, 'connection');
  await once(socket, 'close');
  return { peer, outgoing };
}

test.serial('redialNow skips the backoff if the peer did not answer', async (t) => {
  const { peer, outgoing } = await dial(t, (socket) => socket.destroy());
  while (peer.calls < 3) {
    outgoing.redialNow();
    await turn();
  }
  t.pass();
});

test.serial('redialNow keeps the backoff if the peer answered, so that mutual refusals do not spin', async (t) => {
  const { peer, outgoing } = await dial(t, (socket) => socket.resume().end('no'));
  for (let turns = 0; turns < TURNS; turns += 1) {
    outgoing.redialNow();
    await turn();
  }
  t.is(peer.calls, 1);
});

test.serial('a peer that accepts connections but answers too late gets more time for each handshake', async (t) => {
  const setTimeout = mock.method(Socket.prototype, 'setTimeout');
  t.teardown(() => mock.restoreAll());
  const limits_ms: unknown[] = [];
  const { outgoing } = await dial(t, (socket) => {
    socket.once('data', () => {
      const call = setTimeout.mock.calls.at(-1);
      limits_ms.push(call?.arguments[0]);
      if (call?.this instanceof Socket) call.this.emit('timeout');
    });
  });
  while (limits_ms.length < 5) {
    outgoing.redialNow();
    await turn();
  }
  t.deepEqual(limits_ms, [3_000, 6_000, 12_000, 20_000, 20_000]);
});

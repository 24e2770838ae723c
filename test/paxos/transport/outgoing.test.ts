import { once } from 'node:events';
import { createServer, type Socket } from 'node:net';
import { mock } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import { freePorts } from '../../../harness/free_ports.js';
import { Outgoing } from '../../../src/ts/paxos/transport/outgoing.js';
import { HOST, reportOf } from './sockets.js';

/** Of the event loop, in which another attempt would have been made. */
const TURNS = 200;

/** A peer that hangs up after `answer`, which is dialled once, and again only where somebody asks for it: time stands still. */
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
  const nothing = (): void => undefined;
  const outgoing = new Outgoing(
    { id: 2, host: HOST, paxos_port },
    {
      identity: { cluster: 'test', replica: 1, groups: 1 },
      replicas: () => 2,
      report: () => reportOf(1),
      onWelcome: () => true,
      onRefused: nothing,
      onAlive: nothing,
      onLost: nothing,
    },
  );
  t.teardown(() => outgoing.close());
  outgoing.dial();
  const [socket] = await once(server, 'connection');
  await once(socket, 'close');
  return { peer, outgoing };
}

test.serial('a peer that did not answer is dialled at once when it calls', async (t) => {
  const { peer, outgoing } = await dial(t, (socket) => socket.destroy());
  while (peer.calls < 3) {
    outgoing.hasten();
    await turn();
  }
  t.pass();
});

test.serial('one that answered is not: two that do not want each other would call without a pause', async (t) => {
  const { peer, outgoing } = await dial(t, (socket) => socket.resume().end('no'));
  for (let turns = 0; turns < TURNS; turns += 1) {
    outgoing.hasten();
    await turn();
  }
  t.is(peer.calls, 1);
});

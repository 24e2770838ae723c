/** Fake peers and reports (a replica's description of itself in the handshake) for tests over real sockets. */
import { once } from 'node:events';
import { createServer, type Socket } from 'node:net';
import type { NodeReport } from '../../../src/ts/paxos/bootstrap/node_report.js';
import { encodeHelloReply, HelloReader } from '../../../src/ts/paxos/transport/handshake.js';
import type { HandshakeHandler } from '../../../src/ts/paxos/transport/transport.js';

/** The address on which the tests listen. */
export const HOST = '127.0.0.1';

/** Returns the report of a new replica whose incarnation and boot id are derived from `seed`. */
export function reportOf(seed: number, overrides: Partial<NodeReport> = {}): NodeReport {
  const id = seed.toString(16).padStart(16, '0');
  return {
    incarnation: id,
    boot_count: 1,
    boot_id: id,
    durable_progress: 0,
    agreed_members: null,
    initial_members: null,
    member_id: null,
    ...overrides,
  };
}

/** Returns a handshake handler that accepts every peer. */
export function acceptAll(replica: number): HandshakeHandler {
  return {
    report: () => reportOf(replica),
    onHello: (_replica, _report, reply) => reply({ type: 'accepted', report: reportOf(replica) }),
    onHelloAccepted: () => null,
    onStaleFolder: () => undefined,
    onStatus: () => null,
    onDisconnect: () => undefined,
  };
}

/** Starts a peer that accepts every hello and then stops reading. `sockets` holds the accepted connections. */
export async function silentPeer(port: number): Promise<{ sockets: Socket[]; close(): Promise<void> }> {
  const sockets: Socket[] = [];
  const server = createServer((socket) => {
    socket.on('error', () => socket.destroy());
    const hello = new HelloReader();
    const onData = (chunk: Buffer): void => {
      if (hello.push(chunk) === null) return;
      socket.off('data', onData);
      socket.pause();
      socket.write(encodeHelloReply({ type: 'accepted', report: reportOf(9) }));
      sockets.push(socket);
    };
    socket.on('data', onData);
  });
  server.listen(port, HOST);
  await once(server, 'listening');
  return {
    sockets,
    close: async () => {
      for (const socket of sockets) socket.destroy();
      await new Promise((resolve) => server.close(resolve));
    },
  };
}

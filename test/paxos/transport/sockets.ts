/** Raw peers for tests over real sockets. */
import { once } from 'node:events';
import { createServer, type Socket } from 'node:net';
import type { NodeReport } from '../../../src/ts/paxos/bootstrap/node_report.js';
import { HelloReader, welcomeBytes } from '../../../src/ts/paxos/transport/handshake.js';
import type { HandshakeHandler } from '../../../src/ts/paxos/transport/transport.js';

export const HOST = '127.0.0.1';

/** What a fresh replica says of itself; `seed` makes its birth. */
export function reportOf(seed: number, change: Partial<NodeReport> = {}): NodeReport {
  const birth = seed.toString(16).padStart(16, '0');
  const fresh = { birth, start: 1, run: birth, position: 0, agreed: null, formed: null, member: null };
  return { ...fresh, ...change };
}

/** Lets every caller in. */
export function openDoor(replica: number): HandshakeHandler {
  return {
    report: () => reportOf(replica),
    onHello: (_place, _report, answer) => answer({ type: 'welcome', report: reportOf(replica) }),
    onHelloAccepted: () => null,
    onStaleFolder: () => undefined,
    onStatus: () => null,
    onDisconnect: () => undefined,
  };
}

/** A peer that lets every caller in and then does nothing; `sockets` are the callers let in so far. */
export async function silentPeer(port: number): Promise<{ sockets: Socket[]; close(): Promise<void> }> {
  const sockets: Socket[] = [];
  const server = createServer((socket) => {
    socket.on('error', () => socket.destroy());
    const hello = new HelloReader();
    const onData = (chunk: Buffer): void => {
      if (hello.push(chunk) === null) return;
      socket.off('data', onData);
      socket.pause();
      socket.write(welcomeBytes(reportOf(9)));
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

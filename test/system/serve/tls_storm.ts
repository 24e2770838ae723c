/**
 * A thread that opens TLS connections for a while, and posts the number of its handshakes. On the test's own thread,
 * they would delay its other requests until those time out.
 */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { connect, createSecureContext } from 'node:tls';
import { parentPort, workerData } from 'node:worker_threads';

const PAUSE_MS = 200;

const { ca_file, ports, clients, duration_ms } = workerData;
const secureContext = createSecureContext({ ca: readFileSync(ca_file) });
const until_ms = performance.now() + duration_ms;
let handshakes = 0;

async function visit(port: number): Promise<void> {
  const socket = connect({ host: '127.0.0.1', port, secureContext });
  await once(socket, 'secureConnect');
  handshakes += 1;
  // The server closes first, so that this machine does not run out of ports.
  socket.write('GET /healthz HTTP/1.0\r\n\r\n');
  await once(socket.resume(), 'close');
}

async function run(_: unknown, client: number): Promise<void> {
  // A node closes a connection whose handshake takes too long, as it may on a slow machine.
  while (performance.now() < until_ms) await visit(ports[client % ports.length]).catch(() => delay(PAUSE_MS));
}

await Promise.all(Array.from({ length: clients }, run));
parentPort?.postMessage(handshakes);

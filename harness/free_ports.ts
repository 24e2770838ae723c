/**
 * Ports for servers that run on one machine. Each process has blocks of ports of its own: it holds the first port of a block for
 * as long as it lives, so that what it found free is not given to servers of another process before its own listen.
 */
import { once } from 'node:events';
import { createServer, type Server } from 'node:net';
import { PhxError } from '../src/ts/errors.js';

const HOST = '127.0.0.1';
/** Below the range from which operating systems take the ports of outgoing connections. */
const PORT_FIRST = 10_000;
const BLOCKS = 200;
const BLOCK_PORTS = 100;

/** Ports of the newest block that were not given out yet. */
let left: number[] = [];

/** Ports of the loopback interface that are free now, each a new one. Throws PhxError CONFIG. */
export async function freePorts(count: number): Promise<number[]> {
  const ports: number[] = [];
  while (ports.length < count) {
    const port = left.shift();
    if (port === undefined) left = await takeBlock();
    else if (await isFree(port)) ports.push(port);
  }
  return ports;
}

/** The ports of a block that no other process has. */
async function takeBlock(): Promise<number[]> {
  const from = Math.floor(Math.random() * BLOCKS);
  for (let tries = 0; tries < BLOCKS; tries += 1) {
    const first = PORT_FIRST + ((from + tries) % BLOCKS) * BLOCK_PORTS;
    const holder = await listenOn(first);
    holder?.unref();
    if (holder !== null) return Array.from({ length: BLOCK_PORTS - 1 }, (_, index) => first + 1 + index);
  }
  throw new PhxError('CONFIG', `no free ports from ${PORT_FIRST} on at ${HOST}`);
}

async function isFree(port: number): Promise<boolean> {
  const server = await listenOn(port);
  if (server === null) return false;
  server.close();
  await once(server, 'close');
  return true;
}

/** Null if the port is taken. */
function listenOn(port: number): Promise<Server | null> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once('error', () => resolve(null));
    server.listen(port, HOST, () => resolve(server));
  });
}

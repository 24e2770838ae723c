/**
 * Allocates loopback ports for local servers. A process reserves a block of ports by listening on the block's first
 * port until it exits. Concurrent test processes therefore never pick the same port, even before their servers listen.
 */
import { once } from 'node:events';
import { createServer, type Server } from 'node:net';
import { PhxError } from '../src/ts/errors.js';

const HOST = '127.0.0.1';
/** All blocks lie below the ephemeral port range, which the operating system uses for outgoing connections. */
const PORT_FIRST = 10_000;
const BLOCKS = 200;
const BLOCK_PORTS = 100;

/** The ports of the current block that are not allocated yet. */
let left: number[] = [];

/** Returns free loopback ports, and never the same port twice. Throws PhxError CONFIG if all blocks are reserved. */
export async function freePorts(count: number): Promise<number[]> {
  const ports: number[] = [];
  while (ports.length < count) {
    const port = left.shift();
    if (port === undefined) left = await reserveBlock();
    else if (await isFree(port)) ports.push(port);
  }
  return ports;
}

/** Reserves a block and returns its usable ports. */
async function reserveBlock(): Promise<number[]> {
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

/** Resolves to null if the port is in use. */
function listenOn(port: number): Promise<Server | null> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once('error', () => resolve(null));
    server.listen(port, HOST, () => resolve(server));
  });
}

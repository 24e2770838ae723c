/** A host name with several addresses. This file needs a process of its own, because it replaces the resolver. */

import { once } from 'node:events';
import { createServer as createHttpServer } from 'node:http';
import { connect, createServer, type Socket } from 'node:net';
import test, { type ExecutionContext } from 'ava';
import { connectOptions } from '../../../../src/ts/cli/phxqueue/api.js';
import { download } from '../../../../src/ts/cli/phxqueue/download.js';
import { Addresses } from '../../../../src/ts/sdk/transport/addresses.js';
import { like } from '../../../support/like.js';
import { nodeInProcess } from '../../../support/node.js';
import { NAMES } from '../../../support/resolver.js';
import { fakeServer, proxy } from '../fake_server.js';
import { gate, newName, open } from '../fixture.js';

const url = await nodeInProcess();
const port = Number(new URL(url).port);
const FAILOVER = { failoverMs: 500 };
let hosts = 1;

/** Returns a URL whose first address is a proxy that can freeze, and whose second is the server. */
async function twoAddresses(t: ExecutionContext) {
  hosts += 1;
  const first = { url: `http://localhost:${port}`, is_frozen: false };
  const sockets: Socket[] = [];
  const pass = (from: Socket, to: Socket): void => {
    sockets.push(from.on('data', (bytes) => first.is_frozen || to.write(bytes)).on('error', () => undefined));
  };
  const relay = createServer((near) => {
    const far = connect(port, '127.0.0.1');
    pass(near, far);
    pass(far, near);
  });
  await once(relay.listen(port, `127.0.0.${hosts}`), 'listening');
  NAMES.set('localhost', [`127.0.0.${hosts}`, '127.0.0.1']);
  t.teardown(() => {
    relay.close();
    for (const socket of sockets) socket.destroy();
  });
  return first;
}

test.serial('connect tries the second address if the first is frozen', async (t) => {
  const first = await twoAddresses(t);
  first.is_frozen = true;
  // The second address gets one attempt, for which a busy machine needs time.
  await t.notThrowsAsync(open(t, first.url, { failoverMs: 2_000 }));
});

for (const transport of ['http', 'stream'] as const) {
  test.serial(`a sender and a worker leave an address that freezes, with the transport ${transport}`, async (t) => {
    const first = await twoAddresses(t);
    const { name } = await (await open(t, url)).createQueue(newName());
    const [sender, worker] = [await patient(t, first.url, transport), await patient(t, first.url, transport)];
    const handled = gate();
    worker.queue(name).work(({ body }) => void (body === 'after' && handled.open()));
    await sender.queue(name).result((await sender.queue(name).send('before')).id);
    first.is_frozen = true;
    await t.notThrowsAsync(sender.queue(name).send('after'));
    await handled.opened;
  });
}

for (const status of [404, 500]) {
  test.serial(`a client leaves a URL at which another program answers with status ${status}`, async (t) => {
    const other = await fakeServer(t, () => ({ status, body: 'sorry' }));
    await t.notThrowsAsync(open(t, `${other.url},${url}`));
  });
}

test.serial('close releases the delivery of a receive that has just failed', async (t) => {
  const queue = await (await open(t, url)).createQueue(newName());
  await queue.send(1);
  let receives = 0;
  const server = await proxy(t, url, async ({ path }, forward) => {
    const reply = await forward();
    receives += Number(path.endsWith('/receive'));
    return receives === 1 ? { status: 500, body: 'sorry' } : reply;
  });
  const client = await open(t, server.url, { transport: 'http' });
  await t.throwsAsync(client.queue(queue.name).receive(), { code: 'bad_reply' });
  await client.close();
  like(t, await queue.group().info(), { ready: 1, inFlight: 0 });
});

test.serial('the command line leaves a silent server early only if its name has another address', async (t) => {
  const first = await twoAddresses(t);
  t.is((await connectOptions({ url: first.url })).failoverMs, undefined);
  t.is((await connectOptions({ url })).failoverMs, 30_000);
});

test.serial('a download skips an address that is not ready', async (t) => {
  const sick = createHttpServer((_, response) => response.writeHead(503).end());
  await once(sick.listen(port, '127.0.0.100'), 'listening');
  t.teardown(() => sick.close());
  NAMES.set('localhost', ['127.0.0.100', '127.0.0.1']);
  const [named, { signal }] = [`http://localhost:${port}`, new AbortController()];
  const chunks = download({ url: named }, { urls: [named], path: '/v1/backup', body: {}, signal });
  t.false((await chunks.next()).done);
  await chunks.return(undefined);
});

/** On a busy machine, `connect` itself may exceed the short `failoverMs`. */
async function patient(t: ExecutionContext, address: string, transport: 'http' | 'stream'): ReturnType<typeof open> {
  for (let attempts = 1; ; attempts += 1) {
    try {
      return await open(t, address, { transport, ...FAILOVER });
    } catch (error) {
      if (attempts === 10) throw error;
    }
  }
}

test('a socket gets the error of a name that does not resolve', async (t) => {
  const error = await new Promise((resolve) => new Addresses().lookup('missing.example', { all: true }, resolve));
  like(t, error, { code: 'ENOTFOUND' });
});

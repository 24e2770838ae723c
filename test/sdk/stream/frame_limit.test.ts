/** The SDK behind a proxy that limits the size of WebSocket messages, but not of HTTP requests. */
import { once } from 'node:events';
import { createServer, request } from 'node:http';
import type { AddressInfo } from 'node:net';
import test, { type ExecutionContext } from 'ava';
import { WebSocket, WebSocketServer } from 'ws';
import { newName, open, SETTINGS, sharedServer } from '../client/fixture.js';

const url = await sharedServer();
const FRAME_BYTES_MAX = 64 * 1024;
const LARGE = 'x'.repeat(100_000);
/** The proxy passes everything after this many refusals, so that a client that learns nothing still ends. */
const REFUSALS_MAX = 5;

async function limitingProxy(t: ExecutionContext) {
  const counts = { passed: 0, refused: 0 };
  const server = createServer((incoming, reply) => {
    const options = { method: incoming.method ?? 'GET', headers: { ...incoming.headers, host: new URL(url).host } };
    const onward = request(`${url}${incoming.url}`, options, (answer) => {
      answer.pipe(reply.writeHead(answer.statusCode ?? 502, answer.headers));
    });
    incoming.pipe(onward.on('error', () => reply.destroy()));
  });
  const upgrades = new WebSocketServer({ noServer: true });
  server.on('upgrade', (incoming, socket, head) => {
    const far = new WebSocket(`${url.replace('http', 'ws')}${incoming.url}`).on('error', () => socket.destroy());
    socket.on('error', () => undefined).on('close', () => far.terminate());
    const link = (near: WebSocket): void => {
      const passTo = (to: WebSocket) => (bytes: Buffer) => {
        const is_refused = bytes.length > FRAME_BYTES_MAX && counts.refused < REFUSALS_MAX;
        counts[is_refused ? 'refused' : 'passed'] += 1;
        if (is_refused) near.close(1009);
        else to.send(bytes);
      };
      near.on('error', () => undefined).on('message', passTo(far));
      far.on('message', passTo(near));
    };
    far.once('open', () => upgrades.handleUpgrade(incoming, socket, head, link));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => server.close().closeAllConnections());
  const client = await open(t, `http://127.0.0.1:${(server.address() as AddressInfo).port}`, { transport: 'stream' });
  return { counts, queue: await client.createQueue<string>(newName(), SETTINGS) };
}

test('sends that are too large for the stream move to HTTP, and small ones stay', async (t) => {
  const { counts, queue } = await limitingProxy(t);
  await queue.send(LARGE);
  await queue.send(LARGE);
  await queue.send('small');
  t.deepEqual(counts, { passed: 2, refused: 1 });
  t.like(await queue.info(), { sent: 3 });
});

test('a receive whose reply is too large for the stream moves to HTTP', async (t) => {
  const { counts, queue } = await limitingProxy(t);
  await (await open(t, url)).queue(queue.name).send(LARGE);
  const [message] = await queue.receive({ waitMs: 10_000 });
  t.deepEqual([message?.body.length, message?.attempt, counts.refused], [LARGE.length, 1, 1]);
});

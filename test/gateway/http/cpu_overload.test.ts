/** A gateway whose requests take more CPU time than it has. */
import { createHook } from 'node:async_hooks';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { Agent, type IncomingMessage, request } from 'node:http';
import { Agent as TlsAgent } from 'node:https';
import { text } from 'node:stream/consumers';
import { Worker } from 'node:worker_threads';
import test from 'ava';
import { loadNative } from '../../../src/ts/common/addon/loader.js';
import type { GatewayPlugin } from '../../../src/ts/gateway/gateway.js';
import { temporaryFolder } from '../../config/files.js';
import { makeCertificates } from '../../support/certificates.js';
import { RawConnection } from '../../support/raw_connection.js';
import { until } from '../../support/waiting.js';
import { openQueue, pluck, postText } from '../api/requests.js';
import { addGateway, shareGateway } from '../fixture.js';

const api = shareGateway();
const SENDERS = 80;
const SQS_HEADERS = { 'content-type': 'application/x-amz-json-1.0', 'x-amz-target': 'AmazonSQS.SendMessage' };

/** Blocks the thread for each request, and records the requests' methods. */
function slowRequests(methods: string[] = []): GatewayPlugin {
  return (app) =>
    void app.addHook('onRequest', ({ method }, _reply, done) => {
      methods.push(method);
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
      done();
    });
}

for (const protocol of ['HTTP', 'HTTPS', 'SQS']) {
  test.serial(`over ${protocol}, the excess is refused and not stored, and another queue continues`, async (t) => {
    const tls = protocol === 'HTTPS' ? (await makeCertificates(temporaryFolder(t))).gateway : undefined;
    // With so few connections to spare, the gateway does not wait for a burst to end.
    const limits = { connections_max: SENDERS + 5 };
    const { gateway } = await addGateway(t, api.cluster, { tls, limits, plugins: [slowRequests()] });
    const trust = tls && { ca: readFileSync(tls.ca_file), checkServerIdentity: () => undefined };
    const agent = new (tls ? TlsAgent : Agent)({ keepAlive: true, maxSockets: SENDERS + 1, ...trust });
    t.teardown(() => agent.destroy());
    const [busy, quiet] = [await openQueue(api), await openQueue(api)];
    const refusals: string[] = [];
    async function send({ name, path }: typeof busy, body: string): Promise<boolean> {
      const sqs_body = JSON.stringify({ QueueUrl: `${gateway.url}/000000000000/${name}`, MessageBody: body });
      const call =
        protocol === 'SQS'
          ? request(gateway.url, { method: 'POST', agent, headers: SQS_HEADERS }).end(sqs_body)
          : request(`${gateway.url}${path}/send`, { method: 'POST', agent }).end(body);
      const reply: IncomingMessage = (await once(call, 'response'))[0];
      const answer = await text(reply);
      if (reply.statusCode !== 200) refusals.push(`${reply.statusCode} ${answer}`);
      return reply.statusCode === 200;
    }
    const confirmed: string[] = [];
    let sent = 0;
    const lasts = (): boolean => refusals.length < 50 && sent < 1_000;
    const senders = Array.from({ length: SENDERS }, async () => {
      while (lasts()) {
        const body = `message ${sent++}`;
        if (await send(busy, body)) confirmed.push(body);
      }
    });
    while (lasts()) t.true(await send(quiet, 'body'));
    await Promise.all(senders);
    t.true(refusals.length > 0);
    for (const refusal of refusals) t.regex(refusal, protocol === 'SQS' ? /^403 .*RequestThrottled/ : /^429 .*CPU/);
    t.deepEqual(pluck(await busy.receive(), 'body').sort(), confirmed.sort());
  });
}

/** Opens connections with these requests while the gateway's thread is blocked, so that they wait in the kernel. */
function connectWhileBlocked(port: number, requests: readonly string[]): Promise<string[]> {
  const is_sent = new Int32Array(new SharedArrayBuffer(4));
  const code = `
    const { parentPort, workerData: { port, requests, is_sent } } = require('node:worker_threads');
    (async () => {
      const replies = [];
      for (const request of requests) {
        const socket = require('node:net').connect(port, '127.0.0.1');
        replies.push(new Promise((resolve) => socket.once('data', resolve).on('error', resolve).on('close', resolve)));
        await new Promise((resolve) => socket.write(request, resolve));
      }
      Atomics.store(is_sent, 0, 1);
      Atomics.notify(is_sent, 0);
      parentPort.postMessage((await Promise.all(replies)).map(String));
    })();`;
  const worker = new Worker(code, { eval: true, workerData: { port, requests, is_sent } });
  Atomics.wait(is_sent, 0, 0, 60_000);
  return once(worker, 'message')
    .then(([replies]) => replies)
    .finally(() => worker.terminate());
}

const withAddon = 'binding' in loadNative() ? test.serial : test.serial.skip;

withAddon('a probe behind hundreds of new connections is answered before their sends get sockets', async (t) => {
  let sockets = 0;
  let sockets_at_probe = Infinity;
  const plugin: GatewayPlugin = (app) =>
    void app.addHook('onRequest', ({ method }, _reply, done) => {
      if (method === 'GET') sockets_at_probe = sockets;
      done();
    });
  const { gateway } = await addGateway(t, api.cluster, { plugins: [slowRequests(), plugin] });
  const queue = await openQueue(api);
  const init = (_id: number, type: string): void => {
    if (type === 'TCPWRAP') sockets += 1;
  };
  const hook = createHook({ init }).enable();
  t.teardown(() => void hook.disable());
  const bodies = Array.from({ length: 200 }, (_, at) => `message ${at}`);
  const sends = bodies.map((body) => postText(`${queue.path}/send`, body));
  const replies = await connectWhileBlocked(gateway.port, [
    ...sends,
    `GET ${queue.path} HTTP/1.1\r\nHost: localhost\r\n\r\n`,
  ]);
  for (const reply of replies) t.regex(reply, /^HTTP\/1.1 200/);
  t.true(sockets_at_probe < 50, `${sockets_at_probe}`);
  t.deepEqual(pluck(await queue.receive({ max: 1_000 }), 'body').sort(), bodies.sort());
});

withAddon('sends on new connections are refused and not stored once connections run short', async (t) => {
  const limits = { connections_max: 220 };
  const { gateway } = await addGateway(t, api.cluster, { limits, plugins: [slowRequests()] });
  const queue = await openQueue(api);
  const bodies = Array.from({ length: 210 }, (_, at) => `message ${at}`);
  const sendAll = (some: string[]) =>
    connectWhileBlocked(
      gateway.port,
      some.map((body) => postText(`${queue.path}/send`, body)),
    );
  const earlier = sendAll(bodies.slice(0, 200));
  // These come when the earlier sends have waited for longer than an overload allows.
  await until('sends have waited', async () => (await queue.get()).sent > 15);
  const later = sendAll(bodies.slice(200));
  const replies = [...(await earlier), ...(await later)];
  const refusals = replies.filter((reply) => !reply.startsWith('HTTP/1.1 200'));
  t.true(refusals.length > 0);
  for (const refusal of refusals) t.regex(refusal, /^HTTP\/1.1 429.*connection: close.*"outcome_unknown":false/s);
  const confirmed = bodies.filter((_, at) => replies[at]?.startsWith('HTTP/1.1 200'));
  t.deepEqual(pluck(await queue.receive({ max: 1_000 }), 'body').sort(), confirmed.sort());
});

test.serial('a request behind many new connections passes their sends', async (t) => {
  const methods: string[] = [];
  const { gateway } = await addGateway(t, api.cluster, { plugins: [slowRequests(methods)] });
  const { path } = await openQueue(api);
  const requests = [
    ...Array(80).fill(postText(`${path}/send`, 'body')),
    `GET ${path} HTTP/1.1\r\nHost: localhost\r\n\r\n`,
  ];
  const ask = async (each: string): Promise<void> => {
    const connection = await RawConnection.open(gateway.port);
    await connection.exchange(Buffer.from(each)).finally(() => connection.close());
  };
  await Promise.all(requests.map(ask));
  t.true(methods.indexOf('GET') < 40, methods.join());
});

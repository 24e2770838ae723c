/** SQS over TLS and behind a proxy. The SDK sends to the host in a queue's URL, so that URL must be right. */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { request as httpRequest } from 'node:http';
import { Agent, createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import test, { type ExecutionContext } from 'ava';
import { digestOf, keyIdOf, newSecret } from '../../../src/ts/protocol/queues/keys.js';
import { makeCertificates } from '../../support/certificates.js';
import { scratchFolder } from '../../support/folders.js';
import { startApi } from '../fixture.js';
import { codeOf, FIFO, newQueue, sqsClient } from './fixture.js';

const SECRET = newSecret();
const KEYS = { required: true, admin_key: SECRET };

/** Sends, receives and deletes a message with signed requests to an `https:` URL. */
async function assertWorks(t: ExecutionContext, url: string, ca_file: string): Promise<void> {
  const credentials = { accessKeyId: keyIdOf(digestOf(SECRET)), secretAccessKey: SECRET };
  const requestHandler = { httpsAgent: new Agent({ ca: readFileSync(ca_file) }) };
  const { QueueUrl, name, send, next, remove } = await newQueue(sqsClient(url, { credentials, requestHandler }), FIFO);
  t.is(QueueUrl, `${url}/000000000000/${name}`);
  await send('a', 'group');
  const message = await next();
  t.is(message.Body, 'a');
  t.is(await codeOf(remove(message)), 'ok');
}

test.serial('works over TLS', async (t) => {
  const {
    ca_file,
    gateway: { cert_file, key_file },
  } = await makeCertificates(scratchFolder(t));
  const api = await startApi(t, {}, { keys: KEYS, tls: { cert_file, key_file } });
  await api.gateway.keys.established;
  await assertWorks(t, api.url, ca_file);
});

test.serial('works behind a proxy that ends TLS', async (t) => {
  const { ca_file, gateway } = await makeCertificates(scratchFolder(t));
  const api = await startApi(t, {}, { keys: KEYS });
  await api.gateway.keys.established;
  const identity = { cert: readFileSync(gateway.cert_file), key: readFileSync(gateway.key_file) };
  const proxy = createServer(identity, (request, response) => {
    const headers = { ...request.headers, 'x-forwarded-proto': 'https', 'x-forwarded-for': '127.0.0.1' };
    const forwarded = httpRequest(api.url + request.url, { method: request.method, headers }, (reply) => {
      reply.pipe(response.writeHead(reply.statusCode ?? 502, reply.headers));
    });
    request.pipe(forwarded.on('error', () => response.destroy()));
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => proxy.close().closeAllConnections());
  await assertWorks(t, `https://127.0.0.1:${(proxy.address() as AddressInfo).port}`, ca_file);
});

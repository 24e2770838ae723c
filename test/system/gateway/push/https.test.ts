/** Pushes to HTTPS receivers on loopback, from a node that trusts one private certificate authority. */
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import test, { type ExecutionContext } from 'ava';
import { ServeCluster } from '../../../../harness/serve_cluster.js';
import { type Client, connect } from '../../../../src/ts/client.js';
import type { TlsFiles } from '../../../../src/ts/common/net/tls_settings.js';
import { startReceiver } from '../../../gateway/push/fixture.js';
import { type Certificates, makeCertificates } from '../../../support/certificates.js';
import { assertEventually, TEST_TIMEOUT_MS, until } from '../../../support/waiting.js';

const folder = mkdtempSync(join(tmpdir(), 'phxqueue-push-'));
let trusted: Certificates;
let untrusted: Certificates;
let cluster: ServeCluster;
let client: Client;
let queues = 0;

test.before(async () => {
  trusted = await makeCertificates(join(folder, 'trusted'));
  untrusted = await makeCertificates(join(folder, 'untrusted'));
  cluster = await ServeCluster.start({ env: { NODE_EXTRA_CA_CERTS: trusted.ca_file } });
  client = await connect(cluster.url, { timeoutMs: TEST_TIMEOUT_MS });
});

test.after.always(async () => {
  await client.close();
  await cluster.close();
  rmSync(folder, { recursive: true });
});

function contextOf({ cert_file, key_file }: TlsFiles) {
  return { cert: readFileSync(cert_file), key: readFileSync(key_file) };
}

/** Starts a receiver that records each body with the server name of its connection. */
async function startHttpsReceiver(t: ExecutionContext, files: TlsFiles) {
  const received: [string, unknown][] = [];
  const server = createServer(contextOf(files), async (request, response) => {
    received.push([await text(request), Reflect.get(request.socket, 'servername')]);
    response.writeHead(204).end();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => server.close().closeAllConnections());
  return { server, received, url: `https://localhost:${(server.address() as AddressInfo).port}/hook` };
}

/** Sends one message to a new queue that pushes to a URL. */
async function pushTo(url: string) {
  queues += 1;
  const queue = await client.createQueue(`hooks-${queues}`);
  const group = queue.group('default');
  await group.create({ backoffMinMs: 100, backoffMaxMs: 100 });
  await group.push({ url });
  await queue.send('paid');
  async function lastError(): Promise<string> {
    await until('the push fails', async () => (await group.pushInfo())?.lastError !== undefined, 100);
    return (await group.pushInfo())?.lastError ?? '';
  }
  return { lastError, acknowledged: async () => (await group.info()).acknowledged };
}

test('pushes to a receiver whose authority the node trusts, and names the host in the handshake', async (t) => {
  const { url, received } = await startHttpsReceiver(t, trusted.node);
  await assertEventually(t, (await pushTo(url)).acknowledged, 1);
  t.deepEqual(received, [['"paid"', 'localhost']]);
});

for (const [title, issue, reason] of [
  ['an unknown authority', async () => untrusted.node, /^untrusted certificate: .*NODE_EXTRA_CA_CERTS$/],
  [
    'another host name',
    () => trusted.issue('other', 'node', { hosts: ['other.example.com'] }),
    /^the certificate is for another host: DNS:other\.example\.com$/,
  ],
  ['an expiry in the past', () => trusted.issue('old', 'node', { days: -1 }), /^certificate has expired$/],
] as const) {
  test(`sends nothing to a certificate with ${title}, says why, and delivers once it is replaced`, async (t) => {
    const { server, url, received } = await startHttpsReceiver(t, await issue());
    const { lastError, acknowledged } = await pushTo(url);
    t.regex(await lastError(), reason);
    t.deepEqual(received, []);
    server.setSecureContext(contextOf(trusted.node));
    await assertEventually(t, acknowledged, 1);
  });
}

test('says that the receiver of an https URL speaks plain HTTP', async (t) => {
  const { url, requests } = await startReceiver(t);
  const { lastError } = await pushTo(url.replace('http:', 'https:'));
  t.is(await lastError(), "the receiver does not speak TLS: check the URL's scheme and port");
  t.deepEqual(requests, []);
});

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import test from 'ava';
import { scratchFolder } from '../../cli/phxqueue/fixture.js';
import { makeCertificates } from '../../support/certificates.js';
import { fakeServer } from './fake_server.js';
import { open } from './fixture.js';

test('the client trusts the authority in its tls option, and checks the name in the certificate', async (t) => {
  const { ca_file, gateway } = await makeCertificates(scratchFolder(t));
  const identity = { cert: readFileSync(gateway.cert_file), key: readFileSync(gateway.key_file) };
  const server = createServer(identity, (_, response) => {
    response.writeHead(200, { 'content-type': 'application/json' }).end('{"queues":[],"next":null}');
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => server.close().closeAllConnections());
  const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const ca = readFileSync(ca_file);
  t.deepEqual(await (await open(t, url, { tls: { ca } })).listQueues(), []);
  await t.throwsAsync(open(t, url), { code: 'unreachable', message: /certificate/ });
  await t.throwsAsync(open(t, url, { tls: { ca, servername: 'other.test' } }), { message: /other\.test/ });
});

test('an https URL of a plain server gives a hint', async (t) => {
  const { url } = await fakeServer(t, () => 'hang');
  await t.throwsAsync(open(t, url.replace('http:', 'https:')), { message: /does the server use plain http/ });
});

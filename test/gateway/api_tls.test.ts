import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import test, { type ExecutionContext } from 'ava';
import type { ApiTlsSettings } from '../../src/ts/common/net/tls_settings.js';
import { acceptTls } from '../../src/ts/gateway/api_tls.js';
import { startGateway } from '../../src/ts/gateway/gateway.js';
import { temporaryFolder } from '../config/files.js';
import { makeCertificates } from '../support/certificates.js';

/** Makes a request in plain text to a server that has TLS in this mode. */
async function askInPlainText(t: ExecutionContext, mode: Pick<ApiTlsSettings, 'mode'>): Promise<string> {
  const { gateway } = await makeCertificates(temporaryFolder(t));
  const server = createServer((_, response) => response.setHeader('connection', 'close').end('served'));
  acceptTls(server, { ...gateway, ...mode });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => server.close().closeAllConnections());
  const response = await fetch(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  return `${response.status} ${await response.text()}`;
}

test('a port with TLS refuses plain text', async (t) => {
  t.regex(await askInPlainText(t, {}), /^400 .*use an https:\/\/ URL/);
});

test('a port serves plain text while TLS is being rolled out', async (t) => {
  t.is(await askInPlainText(t, { mode: 'allow' }), '200 served');
});

test("a gateway refuses to start with a client's certificate", async (t) => {
  const { client } = await makeCertificates(temporaryFolder(t));
  const topology = () => ({ topic_id: 1, stores: [] });
  const starting = startGateway({ host: '127.0.0.1', port: 0, topology, peer_tls: client });
  await t.throwsAsync(
    starting.then((gateway) => gateway.close()),
    { code: 'CONFIG', message: /a gateway needs the role gateway/ },
  );
});

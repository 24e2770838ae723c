/** Tests mistakes and half-finished steps in the renewal of a certificate. */
// @peculiar/x509 needs this import first.
import 'reflect-metadata';
import { generateKeyPairSync, KeyObject, webcrypto, X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { connect } from 'node:tls';
import * as x509 from '@peculiar/x509';
import test from 'ava';
import { Credentials } from '../../../src/ts/common/net/credentials.js';
import { tlsSettingsOf } from '../../../src/ts/common/net/tls_settings.js';
import { acceptTls } from '../../../src/ts/gateway/api_tls.js';
import { checkPorts, settingsOf } from '../../../src/ts/serve/options.js';
import { makeCertificates } from '../../support/certificates.js';
import { scratchFolder } from '../../support/folders.js';
import { PHXQUEUE, Run } from '../../support/processes.js';

test('refuses a key of another algorithm than its certificate', async (t) => {
  const { node } = await makeCertificates(scratchFolder(t));
  const credentials = Credentials.mutual(node);
  const loaded = credentials.current;
  writeFileSync(node.key_file, generateKeyPairSync('ed25519').privateKey.export({ type: 'pkcs8', format: 'pem' }));
  credentials.reload();
  t.true(credentials.current === loaded);
  t.throws(() => Credentials.mutual({ ...node }), { code: 'CONFIG', message: /is not the unencrypted private key/ });
});

test("refuses a node's certificate whose extended key usage does not allow both directions", async (t) => {
  const folder = scratchFolder(t);
  const [cert_file, key_file] = [join(folder, 'node.crt'), join(folder, 'node.key')];
  const keys = await webcrypto.subtle.generateKey({ name: 'ECDSA', namedCurve: 'P-256' }, true, ['sign', 'verify']);
  writeFileSync(key_file, KeyObject.from(keys.privateKey).export({ type: 'pkcs8', format: 'pem' }));
  const write = async (...usages: x509.ExtendedKeyUsage[]): Promise<void> => {
    const certificate = await x509.X509CertificateGenerator.createSelfSigned({
      name: 'OU=phxqueue-node',
      keys,
      signingAlgorithm: { name: 'ECDSA', hash: 'SHA-256' },
      extensions: usages.length === 0 ? [] : [new x509.ExtendedKeyUsageExtension(usages)],
    });
    writeFileSync(cert_file, certificate.toString('pem'));
  };
  const loadMutual = (): Credentials => Credentials.mutual({ cert_file, key_file, ca_file: cert_file });
  await write(x509.ExtendedKeyUsage.clientAuth);
  t.throws(loadMutual, { code: 'CONFIG', message: /lacks the extended key usage serverAuth/ });
  await write(x509.ExtendedKeyUsage.serverAuth);
  t.throws(loadMutual, { code: 'CONFIG', message: /lacks the extended key usage clientAuth/ });
  t.notThrows(() => Credentials.of({ cert_file, key_file }), 'the API port needs no clientAuth');
  await write();
  t.notThrows(loadMutual, 'a certificate without the extension allows every usage');
});

test('the API port keeps its certificate if the peer port refuses the new one', async (t) => {
  const { node, ca_file } = await makeCertificates(scratchFolder(t));
  const foreign = await makeCertificates(scratchFolder(t));
  const { api_tls } = tlsSettingsOf({ tls_cert: node.cert_file, tls_key: node.key_file, tls_ca: ca_file }, true);
  if (api_tls === undefined) return t.fail('the API port has no TLS');
  const server = createServer();
  acceptTls(server, api_tls);
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => server.close());
  copyFileSync(foreign.node.cert_file, node.cert_file);
  copyFileSync(foreign.node.key_file, node.key_file);
  Credentials.of(api_tls).reload();
  // Mutual TLS needs version 1.3, which must not apply to the API port.
  const { port } = server.address() as AddressInfo;
  const socket = connect({ host: '127.0.0.1', port, ca: readFileSync(ca_file), maxVersion: 'TLSv1.2' });
  t.teardown(() => socket.destroy());
  await t.notThrowsAsync(once(socket, 'secureConnect'));
});

test('a renewed certificate keeps its hosts, unless --hosts names others', async (t) => {
  const cwd = scratchFolder(t);
  const certs = (...args: string[]) => new Run(PHXQUEUE, ['certs', ...args], { cwd }).succeeded();
  const issue = async (...args: string[]): Promise<string> => {
    await certs('issue', 'pods', '--role', 'node', '--force', ...args);
    return new X509Certificate(readFileSync(join(cwd, 'certs/pods.crt'))).subjectAltName ?? '';
  };
  await certs('init');
  const names = await issue('--hosts', 'pod-0.peers,10.0.0.3,fd00::1');
  t.is(await issue(), names);
  t.regex(await issue('--hosts', 'other'), /^DNS:other, DNS:localhost/);
});

test('a node whose data folder records a peer address needs --tls-ca with --tls-cert', (t) => {
  const settings = settingsOf({ data: 'data', listen: '127.0.0.1:7400', tls_cert: 'a.crt', tls_key: 'a.key' });
  t.throws(() => checkPorts(settings, '127.0.0.1:7401'), { code: 'CONFIG', message: '--tls-cert needs --tls-ca' });
});

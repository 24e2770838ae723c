/** Tests the TLS settings, and the loading and reloading of certificate files. */
import { copyFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import test from 'ava';
import { Registry } from 'prom-client';
import { lineLogger } from '../../../src/ts/common/diagnostics/logger.js';
import { Credentials } from '../../../src/ts/common/net/credentials.js';
import { type TlsChoices, type TlsFiles, tlsSettingsOf } from '../../../src/ts/common/net/tls_settings.js';
import { tlsMetrics } from '../../../src/ts/ops/tls_metrics.js';
import { settingsOf } from '../../../src/ts/serve/options.js';
import { makeCertificates } from '../../support/certificates.js';
import { scratchFolder } from '../../support/folders.js';
import { until } from '../../support/waiting.js';

const FLAGS = { tls_cert: 'a.crt', tls_key: 'a.key', tls_ca: 'ca.crt' };

function install(from: TlsFiles, to: TlsFiles): void {
  copyFileSync(from.cert_file, to.cert_file);
  copyFileSync(from.key_file, to.key_file);
}

test('invalid files fail a start; on a reload they are logged once, and the previous ones stay in use', async (t) => {
  const own = await makeCertificates(scratchFolder(t));
  const foreign = await makeCertificates(scratchFolder(t));
  const [files, expired] = [await own.issue('live', 'node'), await own.issue('expired', 'node', { days: -1 })];
  const ca = readFileSync(own.ca_file, 'utf8');
  const lines: string[] = [];
  const credentials = Credentials.mutual(
    files,
    lineLogger((_level, line) => lines.push(line)),
  );
  // A scheduler's lock client discards its warnings, and must not take the scheduler's away.
  Credentials.mutual(
    files,
    lineLogger(() => undefined),
  );
  const loaded = credentials.current;
  const damages: [() => void, RegExp][] = [
    [() => rmSync(files.key_file), /cannot read the TLS file/],
    [() => writeFileSync(files.key_file, ''), /is not the unencrypted private key/],
    [() => copyFileSync(own.client.key_file, files.key_file), /is not the unencrypted private key/],
    [() => writeFileSync(files.cert_file, 'text'), /holds no PEM certificate/],
    [() => install(expired, files), /expired on/],
    [() => install(foreign.node, files), /is not signed by a certificate authority in/],
    [() => writeFileSync(own.ca_file, ''), /holds no PEM certificate/],
    [() => writeFileSync(own.ca_file, ca + ca.slice(0, 200)), /holds a damaged certificate/],
  ];
  for (const [damage, message] of damages) {
    install(own.node, files);
    writeFileSync(own.ca_file, ca);
    damage();
    t.throws(() => Credentials.mutual({ ...files }), { code: 'CONFIG', message });
    credentials.reload();
    credentials.reload();
    t.is(credentials.current, loaded);
    t.is(lines.length, 1);
    t.regex(lines.pop() ?? '', message);
  }
  writeFileSync(own.ca_file, ca);
  install(own.client, files);
  credentials.reload();
  t.regex(lines.pop() ?? '', /now has the role client/);
  t.is(credentials.current, loaded);
});

test('mutual TLS needs a CA file, and a key that is passed as a path is not repeated in the error', async (t) => {
  const { client } = await makeCertificates(scratchFolder(t));
  const { ca_file: _, ...without_ca } = client;
  t.throws(() => Credentials.mutual(without_ca as TlsFiles), { code: 'CONFIG', message: /tls.ca_file must be/ });
  const error = t.throws(() => Credentials.mutual({ ...client, key_file: readFileSync(client.key_file, 'utf8') }));
  t.is(error.message, 'a TLS setting holds PEM text, but must be the path of a PEM file');
});

test('the metric gives the time to expiry, and follows a renewal', async (t) => {
  const certificates = await makeCertificates(scratchFolder(t));
  const registry = new Registry();
  tlsMetrics(registry, 'server', { tls: certificates.node });
  const days = async (label: string): Promise<number> => {
    const line = new RegExp(`^phxqueue_certificate_expiry_seconds\\{certificate="${label}"\\} (\\d+)$`, 'm');
    return Math.round(Number(line.exec(await registry.metrics())?.[1]) / 86_400);
  };
  t.deepEqual([await days('own'), await days('ca')], [10, 100]);
  await certificates.issue('node', 'node', { days: 30 });
  await until('the metric shows the new certificate', async () => (await days('own')) === 30);
});

test("the API port follows the node's certificate and mode unless it has its own", (t) => {
  const api = (choices: TlsChoices) => tlsSettingsOf(choices, true).api_tls;
  t.deepEqual(api(FLAGS), { cert_file: 'a.crt', key_file: 'a.key', ca_file: 'ca.crt', mode: 'require' });
  t.is(api({ tls_mode: 'prefer', ...FLAGS })?.mode, 'allow');
  t.is(api({ api_tls_cert: 'b.crt', api_tls_key: 'b.key', ...FLAGS })?.cert_file, 'b.crt');
  t.is(api({ api_tls_mode: 'off', ...FLAGS }), undefined);
  t.deepEqual(tlsSettingsOf({ tls_cert: '', tls_key: '', tls_ca: '' }, true), { tls: undefined, api_tls: undefined });
});

test('an incomplete set of TLS flags is refused, and never falls back to plain text', (t) => {
  const incomplete: TlsChoices[] = [
    ...Object.keys(FLAGS).map((name) => ({ ...FLAGS, [name]: undefined })),
    { tls_mode: 'require' },
    { api_tls_mode: 'require' },
    { api_tls_cert: 'b.crt', ...FLAGS },
    { api_tls_key: 'b.key', ...FLAGS },
  ];
  for (const choices of incomplete) t.throws(() => tlsSettingsOf(choices, true), { message: /^--\S+ needs --/ });
});

test('a peer port beyond loopback needs certificates in the mode require, or --insecure', (t) => {
  const node = { data: 'data', listen: '127.0.0.1:7400', self: 'db1:7401' };
  for (const choices of [{}, { tls_mode: 'allow', ...FLAGS }, { tls_mode: 'prefer', ...FLAGS }] as const) {
    t.throws(() => settingsOf({ ...node, ...choices }), { code: 'CONFIG', message: /node certificates.*--insecure/ });
    t.notThrows(() => settingsOf({ insecure: true, ...node, ...choices }));
  }
  t.true(settingsOf({ ...node, listen: '0.0.0.0:7400', ...FLAGS }).keys.required);
  t.throws(() => settingsOf({ ...node, listen: '0.0.0.0:7400', api_tls_mode: 'allow', ...FLAGS }), { code: 'CONFIG' });
});

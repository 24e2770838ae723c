/** API keys protect nothing while a store's own port accepts plain text, so that combination needs consent. */
import { appendFileSync, readFileSync, statSync } from 'node:fs';
import { join, resolve } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { freePorts } from '../../../harness/free_ports.js';
import { LocalCluster } from '../../../harness/local_cluster.js';
import { newSecret } from '../../../src/ts/protocol/queues/keys.js';
import { RpcClient } from '../../../src/ts/rpc/client/client.js';
import { Transport } from '../../../src/ts/sdk/transport/transport.js';
import { type NodeOptions, settingsOf } from '../../../src/ts/serve/options.js';
import { makeCertificates } from '../../support/certificates.js';
import { scratchFolder } from '../../support/folders.js';
import { PHXQUEUE, Run } from '../../support/processes.js';
import { LENIENT_PROPOSE_LIMITS } from '../../support/topic_settings.js';
import { TEST_TIMEOUT_MS, until } from '../../support/waiting.js';

const WARNING = /API keys are on, but the stores may accept callers without a certificate/;

async function prepareFiles(t: ExecutionContext) {
  const folder = scratchFolder(t);
  const cluster = await LocalCluster.prepare({
    folder,
    stores: 1,
    consumers: 0,
    groups: 2,
    topic: LENIENT_PROPOSE_LIMITS,
  });
  t.teardown(() => cluster.stop());
  return { folder, cluster, conf: join(folder, 'etc/store_server.0.conf') };
}

test('a node with keys and a peer port needs the TLS mode require or --insecure, even on loopback', (t) => {
  const single = { data: 'data', listen: '127.0.0.1:7400' };
  const peer = { self: '127.0.0.1:7401', ...single };
  const tls = { tls_cert: 'a.crt', tls_key: 'a.key', tls_ca: 'ca.crt' };
  const ways_to_keys: Partial<NodeOptions>[] = [
    { require_keys: true },
    { admin_key: newSecret() },
    { behind_tls_proxy: true, listen: '0.0.0.0:7400' },
  ];
  for (const keys of ways_to_keys) {
    for (const open of [{}, { tls_mode: 'allow', ...tls }, { tls_mode: 'prefer', ...tls }] as const) {
      t.throws(() => settingsOf({ ...peer, ...keys, ...open }), { code: 'CONFIG', message: /API keys.*--insecure/ });
      t.notThrows(() => settingsOf({ ...peer, ...keys, ...open, insecure: true }));
      t.notThrows(() => settingsOf({ ...peer, ...open }));
    }
    t.notThrows(() => settingsOf({ ...peer, ...keys, ...tls }));
    t.notThrows(() => settingsOf({ ...single, ...keys }));
  }
});

test.serial('a gateway does not turn keys on in front of stores in plain text without --insecure', async (t) => {
  const { cluster } = await prepareFiles(t);
  const args = ['gateway', '--config', cluster.global_config_path, '--listen', '127.0.0.1:0', '--behind-tls-proxy'];
  const run = new Run(PHXQUEUE, args, { env: { PHXQUEUE_ADMIN_KEY: newSecret() } });
  t.teardown(() => void run.child.kill('SIGKILL'));
  const { status, stderr } = await run.ended();
  t.regex(stderr, /API keys.*--tls-cert.*--insecure/);
  t.is(status, 2);
});

test.serial('a store does not turn keys on beside a protobuf port in plain text without Insecure', async (t) => {
  const { folder, conf } = await prepareFiles(t);
  appendFileSync(conf, '\n[Api]\nPort = 0\nRequireKeys = 1\n');
  const run = new Run(resolve('bin/store_main'), ['-c', conf], { cwd: folder });
  t.teardown(() => void run.child.kill('SIGKILL'));
  const { status, stdout, stderr } = await run.ended();
  t.regex(stdout + stderr, /API keys.*Mode = require, or Insecure = 1/);
  t.is(status, 1);
});

test.serial("a store's [Api] section with keys and TLS protects the API and the protobuf port", async (t) => {
  const { folder, cluster, conf } = await prepareFiles(t);
  const { node, client, ca_file } = await makeCertificates(join(folder, 'certs'));
  const [port] = await freePorts(1);
  const tls_section = `[TLS]\nCertFile = ${node.cert_file}\nKeyFile = ${node.key_file}\nCAFile = ${ca_file}`;
  appendFileSync(conf, `\n${tls_section}\n[Api]\nPort = ${port}\nRequireKeys = 1\n`);
  await cluster.start();
  await until('the store writes the admin key', () => cluster.storeLogged(0, 'wrote the admin key'));
  const data = join(folder, 'data/store.0');
  const modes = [data, join(data, 'admin.key')].map((path) => statSync(path).mode & 0o777);
  t.deepEqual(modes, [0o700, 0o600]);

  const open = (apiKey?: string): Transport => {
    const options = { apiKey, tls: { ca: readFileSync(ca_file) }, timeoutMs: TEST_TIMEOUT_MS };
    const transport = new Transport(`https://127.0.0.1:${port}`, options);
    t.teardown(() => transport.close());
    return transport;
  };
  const admin_secret = readFileSync(join(data, 'admin.key'), 'utf8').trim();
  const admin = open(admin_secret);
  const body = { name: 'shop', grants: [{ right: 'send', queues: 'pub-1' }] };
  const { id, secret } = await admin.request<{ id: string; secret: string }>('POST', '/v1/keys', { body });
  const send = (api: Transport) =>
    api.request('POST', '/v1/queues/pub-1/messages', { body: { messages: [{ body: 'paid' }] } });
  const shop = open(secret);
  await t.throwsAsync(send(open()), { code: 'unauthorized' });
  t.regex(JSON.stringify(await send(shop)), /"id":/);
  await t.throwsAsync(shop.request('GET', '/v1/keys'), { code: 'forbidden' });
  await admin.request('DELETE', '/v1/keys/shop');
  await t.throwsAsync(send(shop), { code: 'unauthorized' });

  for (const tls of [undefined, client]) {
    const rpc = new RpcClient({ connect_timeout_ms: TEST_TIMEOUT_MS, socket_timeout_ms: TEST_TIMEOUT_MS, tls });
    t.teardown(() => rpc.close());
    await t.throwsAsync(rpc.call(cluster.storeAddress(0), 'store', 'WatchKeys', Buffer.alloc(0)), {
      message: /certificate/,
    });
  }
  await cluster.stores[0]?.stop();
  const log = await cluster.storeLog(0);
  t.regex(log, new RegExp(`audit action=revokeKey outcome=ok .*address=127.0.0.1 .*subject=${id}`));
  t.notRegex(log, WARNING);
  for (const each of [admin_secret, secret]) t.false(log.includes(each));
});

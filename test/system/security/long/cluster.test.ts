/** Uses a cluster with mutual TLS and API keys as its users do: with the SDK, the command line and a gateway. */
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import test from 'ava';
import { freePorts } from '../../../../harness/free_ports.js';
import type { TlsFiles } from '../../../../src/ts/common/net/tls_settings.js';
import { newSecret } from '../../../../src/ts/protocol/queues/keys.js';
import { QUEUE_METHODS } from '../../../../src/ts/protocol/queues/methods.js';
import { RpcClient } from '../../../../src/ts/rpc/client/client.js';
import { connect } from '../../../../src/ts/sdk/client.js';
import { Transport } from '../../../../src/ts/sdk/transport/transport.js';
import { rpcAddressOf } from '../../../../src/ts/store_client/operator/member_list.js';
import { makeCertificates } from '../../../support/certificates.js';
import { like } from '../../../support/like.js';
import { PHXQUEUE, Run, startCluster } from '../../../support/processes.js';
import { IS_SOAK } from '../../../support/tiers.js';
import { TEST_TIMEOUT_MS, until } from '../../../support/waiting.js';

const REVOCATIONS = IS_SOAK ? 30 : 2;
const OPERATOR_METHODS = ['Backup', 'MemberList', 'Members', 'Status', 'HandOver', 'Peek', 'Upgrade'];

function tlsFlags({ cert_file, key_file, ca_file }: TlsFiles): string[] {
  return ['--tls-cert', cert_file, '--tls-key', key_file, '--tls-ca', ca_file];
}

test.serial('three nodes and a gateway with TLS and keys serve the SDK and the command line', async (t) => {
  t.timeout(3 * TEST_TIMEOUT_MS);
  const admin_secret = newSecret();
  const env = { PHXQUEUE_ADMIN_KEY: admin_secret };
  const cluster = await startCluster(t, { nodes: 0, env });
  const certificates = await makeCertificates(cluster.folder);
  const nodes = [await cluster.newNode(), await cluster.newNode(), await cluster.newNode()];
  const peers = ['--peers', nodes.map(({ address }) => address).join()];
  for (const node of nodes) node.start([...peers, '--self', node.address, ...tlsFlags(certificates.node)]);
  await Promise.all(nodes.map((node) => node.ready()));
  // The gateway has no flag for keys, and needs them all the same.
  const listen = `127.0.0.1:${await freePorts(1)}`;
  const gateway = new Run(PHXQUEUE, ['gateway', ...peers, '--listen', listen, ...tlsFlags(certificates.gateway)]);
  t.teardown(() => void gateway.child.kill('SIGKILL'));
  await gateway.prints('"msg":"ready"');
  const urls = [...nodes, { listen }].map((each) => `https://${each.listen}`);
  const [first_url = '', second_url = '', , gateway_url = ''] = urls;
  const options = { tls: { ca: readFileSync(certificates.ca_file) }, timeoutMs: TEST_TIMEOUT_MS };
  const open = (url: string, apiKey?: string): Transport => {
    const transport = new Transport(url, { apiKey, ...options });
    t.teardown(() => transport.close());
    return transport;
  };
  const admin = open(first_url, admin_secret);
  for (const url of urls) await t.throwsAsync(open(url).request('GET', '/v1/queues'), { code: 'unauthorized' });

  // The command line manages a key at one node, and the SDK uses it at another node and at the gateway.
  const key_file = join(cluster.folder, 'admin.key');
  writeFileSync(key_file, admin_secret);
  const cli = (url: string, ...args: string[]): Run =>
    new Run(PHXQUEUE, [...args, '--url', url, '--ca-file', certificates.ca_file, '--api-key-file', key_file]);
  await admin.request('PUT', '/v1/queues/orders', { body: { partitions: 1 }, repeatable: true });
  const created = await cli(first_url, 'key', 'create', 'shop', '--send', 'orders', '--receive', 'orders').succeeded();
  const secrets = [admin_secret, created.stdout.trim()];
  const [sender, receiver] = await Promise.all(
    [second_url, gateway_url].map((url) => connect(url, { apiKey: secrets[1], ...options })),
  );
  t.teardown(() => Promise.all([sender?.close(), receiver?.close()]).then(() => undefined));
  await sender?.queue('orders').send({ order: 1 });
  const received = await receiver?.queue('orders').receive({ waitMs: 60_000 });
  like(t, received, [{ body: { order: 1 } }]);
  await received?.[0]?.ack();
  await t.throwsAsync(async () => receiver?.createQueue('other'), { code: 'forbidden' });
  await t.throwsAsync(open(gateway_url, secrets[1]).request('POST', '/v1/backup'), { code: 'forbidden' });
  await cli(gateway_url, 'backup', 'create', join(cluster.folder, 'backup')).succeeded();

  // The peer port refuses these methods to a client's certificate, and everything to a caller without one.
  for (const tls of [certificates.client, undefined]) {
    const rpc = new RpcClient({ connect_timeout_ms: TEST_TIMEOUT_MS, socket_timeout_ms: TEST_TIMEOUT_MS, tls });
    t.teardown(() => rpc.close());
    for (const method of [...Object.keys(QUEUE_METHODS), ...OPERATOR_METHODS]) {
      const call = rpc.call(rpcAddressOf(cluster.node(0).address), 'store', method, Buffer.alloc(0));
      await t.throwsAsync(call, { message: /was refused.*certificate/ }, method);
    }
  }

  // A revocation at the first node ends the key's long polls at the other nodes and at the gateway.
  const delays_ms: number[] = [];
  for (let round = 0; round < REVOCATIONS; round += 1) {
    const [name, secret] = [`worker-${round}`, newSecret()];
    secrets.push(secret);
    await admin.request('PUT', `/v1/queues/${name}`, { body: { partitions: 1 }, repeatable: true });
    await admin.request('POST', '/v1/keys', { body: { name, secret, grants: [{ right: 'receive', queues: name }] } });
    const polls = urls.slice(1).map(async (url, index) => {
      const body = { wait_ms: 60_000, worker: `at-${index}` };
      const poll = open(url, secret).request('POST', `/v1/queues/${name}/receive`, { body });
      await t.throwsAsync(poll, { code: 'unauthorized', message: /revoked/ });
      return performance.now();
    });
    await until('the polls wait', async () => {
      const { groups } = await admin.request<{ groups: { workers: number }[] }>('GET', `/v1/queues/${name}`);
      return groups[0]?.workers === polls.length;
    });
    const began_ms = performance.now();
    await admin.request('DELETE', `/v1/keys/${name}`);
    delays_ms.push(Math.round(Math.max(...(await Promise.all(polls))) - began_ms));
  }
  t.log(`milliseconds from a revocation's request to the end of the last poll: ${delays_ms.sort((a, b) => a - b)}`);

  const pids = [...nodes, gateway.child].map(({ pid }) => pid).join();
  const shown = [execFileSync('ps', ['-ww', '-o', 'args=', '-p', pids]), gateway.stdout, gateway.stderr];
  const text = [...shown, ...nodes.flatMap(({ output }) => output)].join('\n');
  t.regex(text, /"action":"createBackup","outcome":"ok"/);
  t.notRegex(text, /without a certificate, who need no key/);
  for (const secret of [...secrets, 'PRIVATE KEY']) t.false(text.includes(secret));
});

import { join } from 'node:path';
import test from 'ava';
import { freePorts } from '../../harness/free_ports.js';
import { SILENT_LOGGER } from '../../src/ts/common/diagnostics/logger.js';
import { loadStoreConf } from '../../src/ts/config/server/server_conf.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { MasterClient } from '../../src/ts/rpc/client/master_client.js';
import { storeFromFiles } from '../../src/ts/store/from_files.js';
import { startStore } from '../../src/ts/store/store.js';
import { RawConnection } from '../support/raw_connection.js';
import { hasIpv6, LOOKUPS, NAMES } from '../support/resolver.js';
import { TEST_TIMEOUT_MS, until } from '../support/waiting.js';
import { addBody, testItem } from './requests.js';
import { StoreCluster } from './store_fixture.js';

const HAS_IPV6 = await hasIpv6();

/** Resolves once the master among `candidates` has accepted an item. */
async function add(candidates: StoreCluster['addresses']): Promise<void> {
  const rpc = new RpcClient({ socket_timeout_ms: TEST_TIMEOUT_MS, connect_timeout_ms: TEST_TIMEOUT_MS });
  const call = { route: 'queue', candidates, service: 'store', method: 'Add', idempotent: true } as const;
  const master = new MasterClient(rpc);
  await until('an Add succeeds', async () => {
    const reply = await master.call({ ...call, encodeFor: () => addBody(0, [testItem('a')]), redirectOf: () => null });
    return reply.result === RetCode.OK;
  }).finally(() => rpc.close());
}

test('replicas with one port each form a cluster, and one rejoins after a restart', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 3, shares_port: true });
  await add(cluster.addresses);
  await cluster.store(0).close();
  await cluster.startOne(0);
  await cluster.until('the replica has rejoined', () => cluster.store(0).ready().ok);
  await cluster.store(1).halt();
  await add(cluster.addresses.toSpliced(1, 1));
  t.deepEqual(cluster.fatal, []);
});

test('a replica on a Unix socket serves clients and opens no TCP port', async (t) => {
  const cluster = await StoreCluster.prepare(t, { replicas: 1 });
  const conf = loadStoreConf(cluster.confPath(0));
  const listen_ip = join(cluster.folder, 'rpc.sock');
  const options = { logger: SILENT_LOGGER, onFatal: (error: unknown) => t.fail(String(error)) };
  const on_socket = { ...conf, admin: null, server: { ...conf.server, listen_ip } };
  const store = await startStore({ ...storeFromFiles(on_socket, SILENT_LOGGER), ...options });
  t.teardown(() => store.close());
  await add([{ ip: listen_ip, port: 0, paxos_port: 0 }]);
  for (const port of [conf.server.port, conf.paxos_port]) {
    await t.throwsAsync(RawConnection.open(port), { code: 'ECONNREFUSED' });
  }
});

test('replicas wait for their own and their peers’ names, and follow a name that moves', async (t) => {
  const cluster = await StoreCluster.prepare(t, { replicas: 3, hosts: ['a.test', 'b.test', 'C.test'] });
  const logged = (pattern: RegExp) =>
    cluster.until(`${pattern}`, () => cluster.lines.some((line) => pattern.test(line)));
  NAMES.set('a.test', ['127.0.0.1']).set('b.test', ['127.0.0.1']);
  const started = cluster.startAll();
  await logged(/^2 WARN waiting for the host name of this server .* host=c\.test/);
  await logged(/^0 WARN cannot connect to peer; will retry replica=3 error=.*ENOTFOUND c\.test/);
  NAMES.set('c.test', ['127.0.0.1']);
  await started;

  await cluster.store(2).close();
  NAMES.set('c.test', [HAS_IPV6 ? '::1' : '127.0.0.1']);
  await cluster.startOne(2);
  await cluster.until('the replica has rejoined', () => cluster.store(2).ready().ok);
  await cluster.store(0).halt();
  await add(cluster.addresses.slice(1));
  t.deepEqual(cluster.fatal, []);
});

(HAS_IPV6 ? test : test.skip)('a store runs on IPv6, and shows its address in brackets', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 3, hosts: ['::1', '0:0::1', 'localhost'] });
  await add(cluster.addresses);
  t.regex(cluster.store(1).description, / on \[::1\]:\d+ /);
});

test('calls share a look-up that hangs, and report each address that refused them', async (t) => {
  const rpc = new RpcClient({ socket_timeout_ms: TEST_TIMEOUT_MS, connect_timeout_ms: TEST_TIMEOUT_MS });
  t.teardown(() => rpc.close());
  const [port = 0] = await freePorts(1);
  const isAsked = until('the name is looked up', () => LOOKUPS.includes('slow.test'));
  NAMES.set(
    'slow.test',
    isAsked.then(() => ['127.0.0.1', '127.0.0.2']),
  );
  const call = () => rpc.call({ ip: 'slow.test', port }, 'store', 'PHXEcho', new Uint8Array());
  const expected = { code: 'RPC_CONNECT', message: /127\.0\.0\.1:\d+; .*127\.0\.0\.2/ };
  await Promise.all([1, 2, 3].map(() => t.throwsAsync(call(), expected)));
  t.deepEqual(
    LOOKUPS.filter((name) => name === 'slow.test'),
    ['slow.test'],
  );
});

import { join } from 'node:path';
import test from 'ava';
import { SILENT_LOGGER } from '../../src/ts/common/logger.js';
import { loadStoreConf } from '../../src/ts/config/server/server_conf.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { MasterClient } from '../../src/ts/rpc/client/master_client.js';
import { startStore } from '../../src/ts/store/store.js';
import { RawConnection } from '../support/raw_connection.js';
import { TEST_TIMEOUT_MS, until } from '../support/waiting.js';
import { addBody, testItem } from './requests.js';
import { StoreCluster } from './store_fixture.js';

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
  const store = await startStore({ ...conf, admin: null, server: { ...conf.server, listen_ip } }, options);
  t.teardown(() => store.close());
  await add([{ ip: listen_ip, port: 0, paxos_port: 0 }]);
  for (const port of [conf.server.port, conf.paxos_port]) {
    await t.throwsAsync(RawConnection.open(port), { code: 'ECONNREFUSED' });
  }
});

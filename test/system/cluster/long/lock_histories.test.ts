/**
 * Records the operations of clients while real lock servers are killed, paused and partitioned. Each key's history must
 * be linearizable, and each lock must have at most one holder at a time.
 */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import { relayPeers } from '../../../../bench/common/relays.js';
import { LocalCluster } from '../../../../harness/local_cluster.js';
import { loadGlobalConfig } from '../../../../src/ts/config/global_config.js';
import { LockCalls } from '../../../../src/ts/lock_client/lock_calls.js';
import { RpcClient } from '../../../../src/ts/rpc/client/client.js';
import { MasterClient } from '../../../../src/ts/rpc/client/master_client.js';
import { checkHolders } from '../../../lock/holders.js';
import { checkLinearizable } from '../../../lock/linearizability.js';
import { IS_SOAK } from '../../../support/tiers.js';
import { until } from '../../../support/waiting.js';
import { HistoryClient } from '../../lock/history_client.js';
import { Partition } from '../partition.js';

const CLIENTS = 8;
const READERS = 4;
const KEYS = 4;
const GROUPS = 2;
type Fault = 'kill' | 'pause' | 'partition';
/** Each fault moves a Paxos group to another master. */
const FAULTS: readonly Fault[] = IS_SOAK
  ? ['kill', 'pause', 'partition', 'partition', 'kill', 'pause']
  : ['kill', 'pause', 'partition'];
const FAULT_FREE_MS = 500;
/** Longer than a master's lease, so that another server can take over. */
const PAUSE_MS = 1_200;
const OPERATIONS_MIN = 200;

async function deploy(t: ExecutionContext): Promise<{ cluster: LocalCluster; partition: Partition }> {
  const folder = await mkdtemp(join(tmpdir(), 'phxqueue-locks-'));
  const cluster = await LocalCluster.prepare({ folder, stores: 1, consumers: 0, locks: 3, groups: GROUPS });
  const partition = new Partition();
  const relays = await relayPeers(cluster, 'lock', partition.relay);
  t.teardown(async () => {
    await cluster.stop();
    partition.heal();
    for (const relay of relays) relay.close();
    await rm(folder, { recursive: true, force: true });
  });
  // The configuration needs a store, but the test never starts it.
  for (const server of cluster.locks) server.start();
  await cluster.ready();
  return { cluster, partition };
}

/**
 * Injects a fault into the master of a Paxos group, and ends the fault once another server is master. A pause instead
 * ends after `PAUSE_MS`.
 */
async function injectFault(cluster: LocalCluster, partition: Partition, fault: Fault, group: number): Promise<void> {
  const master = await cluster.lockMaster(group);
  const server = cluster.locks[master];
  if (fault === 'kill') {
    await server?.kill();
    await cluster.lockMaster(group);
    server?.start();
  } else if (fault === 'pause') {
    server?.signal('SIGSTOP');
    await delay(PAUSE_MS);
    server?.signal('SIGCONT');
  } else {
    // Clients can still reach the isolated server.
    partition.isolate(master);
    await until('another server is master', async () => (await cluster.lockMaster(group)) !== master);
    await delay(FAULT_FREE_MS);
    partition.heal();
  }
  await cluster.lockReady(master);
}

test.serial(
  'keys stay linearizable and locks exclusive while masters are killed, paused and partitioned',
  async (t) => {
    const { cluster, partition } = await deploy(t);
    const rpc = new RpcClient({ socket_timeout_ms: 1_000 });
    t.teardown(() => rpc.close());
    const [topic] = loadGlobalConfig(cluster.global_config_path).topics;
    const addrs = topic?.locks[0]?.addrs ?? [];
    const clients = Array.from({ length: CLIENTS + READERS }, (_, client) => {
      // Each client has its own cache of masters.
      const calls = new LockCalls(new MasterClient(rpc), { topic_id: 1000, lock_id: 1, addrs });
      return new HistoryClient(calls, client, KEYS, client >= CLIENTS);
    });
    const stop = new AbortController();
    const running = Promise.all(clients.map((client) => client.run(stop.signal)));
    for (const [i, fault] of FAULTS.entries()) {
      await delay(FAULT_FREE_MS);
      await injectFault(cluster, partition, fault, i % GROUPS);
    }
    stop.abort();
    await running;

    let operations = 0;
    let unknown = 0;
    for (let key = 0; key < KEYS; key += 1) {
      for (const name of [`value ${key}`, `lock ${key}`]) {
        const history = clients.flatMap((client) => client.history(name));
        operations += history.length;
        unknown += history.filter(({ answer }) => answer === null).length;
        t.is(checkLinearizable(history), null, name);
        t.is(checkHolders(clients.flatMap((client) => client.holdingPeriods(name))), null, name);
      }
    }
    const holdingPeriods = clients.flatMap((client) =>
      Array.from({ length: KEYS }, (_, key) => client.holdingPeriods(`lock ${key}`)),
    );
    t.log({ operations, unknown, acquired: holdingPeriods.flat().length });
    t.true(operations >= OPERATIONS_MIN);
    t.true(holdingPeriods.flat().length > 0);
  },
);

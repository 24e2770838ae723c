import test, { type ExecutionContext } from 'ava';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { openLog } from '../../src/ts/wal/open.js';
import { Caller } from './caller.js';
import { FailingLog } from './failing_log.js';
import { addBody, testItem } from './requests.js';
import { StoreCluster } from './store_fixture.js';

async function start(t: ExecutionContext, replicas: number): Promise<{ cluster: StoreCluster; logs: FailingLog[] }> {
  const topic = { store_adjust_master_rate_time_interval_s: 1, store_paxos_master_lease: 3_000 };
  const cluster = await StoreCluster.prepare(t, { replicas, topic });
  const logs: FailingLog[] = [];
  await Promise.all(
    cluster.addresses.map((_, replica) =>
      cluster.startOne(replica, {
        openLog: async (options) => {
          const log = new FailingLog(await openLog(options));
          logs[replica] = log;
          return log;
        },
      }),
    ),
  );
  await cluster.until('replica 1 leads', () => leads(cluster, 0));
  return { cluster, logs };
}

async function leads(cluster: StoreCluster, replica: number): Promise<boolean> {
  return (await cluster.metric(replica, 'phxqueue_store_master')) === 1;
}

test('a full disk refuses new items and accepts retries', async (t) => {
  const { cluster, logs } = await start(t, 1);
  const [[log], [address]] = [logs, cluster.addresses];
  if (log === undefined || address === undefined) return t.fail('the cluster has a replica');
  const client = new RpcClient({ connect_timeout_ms: 10_000, socket_timeout_ms: 30_000 });
  t.teardown(() => client.close());
  const add = async (...counts: number[]): Promise<number> => {
    const items = counts.map((count) => testItem('x', { count }));
    return (await client.call(address, 'store', 'Add', addBody(0, items))).result;
  };
  log.is_full = true;
  t.is(await add(0), RetCode.PROPOSE_FAST_REJECT);
  t.is(await add(1, 0), RetCode.PROPOSE_FAST_REJECT, 'a new item is refused even together with a retry');
  t.is(await add(1, 2), RetCode.OK);
  log.is_full = false;
  t.is(await add(0), RetCode.OK);
});

test('a master with a full disk transfers leadership, Adds continue, and leadership returns once space is free', async (t) => {
  const { cluster, logs } = await start(t, 3);
  const [preferred_leader_log] = logs;
  if (preferred_leader_log === undefined) return t.fail('the cluster has a replica');
  preferred_leader_log.is_full = true;
  t.is(await new Caller(t, cluster).add(0, ['accepted by another master']), 1n);
  t.false(await leads(cluster, 0));
  await cluster.until('the log names the cause', () =>
    cluster.lines.some((line) => /^0 INFO rebalanced leadership groups=0 .* reason=disk_full/.test(line)),
  );
  preferred_leader_log.is_full = false;
  await cluster.until('the preferred leader leads again', () => leads(cluster, 0));
});

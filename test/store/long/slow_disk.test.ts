import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import { readCluster } from '../../../src/ts/gateway/cluster/status.js';
import { RpcClient } from '../../../src/ts/rpc/client/client.js';
import { openFastLog } from '../../support/fast_log.js';
import { like } from '../../support/like.js';
import { Caller } from '../caller.js';
import { STORE_ID, TOPIC_ID } from '../requests.js';
import { SlowLog } from '../slow_log.js';
import { StoreCluster } from '../store_fixture.js';

test('a master with a slow disk transfers leadership under load, and the status says why', async (t) => {
  const topic = { store_adjust_master_rate_time_interval_s: 1 };
  const cluster = await StoreCluster.prepare(t, { replicas: 3, topic });
  let append_ms = 0;
  const openLog: typeof openFastLog = async (options) => {
    const log = new SlowLog(await openFastLog(options));
    log.wait = () => delay(append_ms);
    return log;
  };
  await Promise.all([cluster.startOne(0, { openLog }), cluster.startOne(1), cluster.startOne(2)]);
  await cluster.until('replica 1 leads', async () => (await cluster.metric(0, 'phxqueue_store_master')) === 1);
  append_ms = 200;
  const caller = new Caller(t, cluster);
  await cluster.until('the log names the cause', async () => {
    await caller.add(0, ['x']);
    return cluster.lines.some((line) => /^0 INFO rebalanced leadership groups=0 .* reason=slow_disk/.test(line));
  });
  const client = new RpcClient();
  t.teardown(() => client.close());
  const stores = [{ store_id: STORE_ID, addrs: cluster.addresses, scale: 100 }];
  const { nodes, warnings } = await readCluster({ client, topology: () => ({ topic_id: TOPIC_ID, stores }) });
  like(t, nodes[0], { state: 'ready', leads: 0 });
  t.regex(warnings.join('\n'), /^Node \S+ has a slow disk, .* took \d+ ms, against \d+ ms on its peers\.$/);
});

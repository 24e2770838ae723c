import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test from 'ava';
import { LocalCluster } from '../../../../harness/local_cluster.js';
import { until } from '../../../support/waiting.js';

test.serial('the log line about a lost majority counts replicas that were configured after start-up', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'phxqueue-no-master-'));
  const cluster = await LocalCluster.prepare({ folder, stores: 3, consumers: 1 });
  t.teardown(async () => {
    await cluster.stop();
    rmSync(folder, { recursive: true, force: true });
  });
  await cluster.configureStores(2);
  for (const store of cluster.stores.slice(0, 2)) store.start();
  await cluster.ready();
  await cluster.configureStores(3);
  await until(
    'the store has reloaded the replica list',
    async () => (await cluster.metric(0, 'phxqueue_paxos_members_mismatch')) === 1,
  );
  await cluster.stores[1]?.kill();
  await cluster.storeLogged(0, 'fewer than a majority');
  t.regex(await cluster.storeLog(0), /ERR: MASTERSTAT: ERR: Propose err\. paxos_ret 404: .*\(1 of 3, 2 are needed\)/);
});

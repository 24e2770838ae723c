import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import test from 'ava';
import { Caller } from '../caller.js';
import { STORE_ID } from '../requests.js';
import { StoreCluster } from '../store_fixture.js';

/** Value of a metric without labels. */
async function metric(cluster: StoreCluster, name: string): Promise<number> {
  const page = await fetch(`http://127.0.0.1:${cluster.store(0).admin_port}/metrics`);
  return Number(new RegExp(`^${name} (\\S+)$`, 'm').exec(await page.text())?.[1]);
}

function said(cluster: StoreCluster, pattern: RegExp): Promise<void> {
  return cluster.until(`it says ${pattern}`, () => cluster.lines.some((line) => pattern.test(line)));
}

test('a store takes requests by changed files, and goes on by the old ones while they are wrong', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 1 });
  const caller = new Caller(t, cluster);
  await t.throwsAsync(caller.add(15, ['too early']), { message: 'Add: -10110' });
  const loaded_s = await metric(cluster, 'phxqueue_config_loaded_timestamp_seconds');
  await cluster.changeTopic({ items_byte_size_limit: 1_000 }, '0-19');
  await said(cluster, /0 INFO configuration loaded anew/);
  t.true((await caller.add(15, ['in time'])) > 0n);
  await t.throwsAsync(caller.add(0, ['x'.repeat(2_000)]), { message: 'Add: 10108' }, 'limits follow');
  t.true((await metric(cluster, 'phxqueue_config_loaded_timestamp_seconds')) > loaded_s);
  t.is(await metric(cluster, 'phxqueue_config_reloads_total'), 1);

  await cluster.changeTopic({ batch_limit: 'many' }, '0-29');
  await said(cluster, /0 ERROR changed configuration refused, .*batch_limit/);
  t.is(await metric(cluster, 'phxqueue_config_reload_failures_total'), 1);
  t.true((await caller.add(15, ['still'])) > 0n);
  await t.throwsAsync(caller.add(25, ['never']), { message: 'Add: -10110' });
});

test('what cannot change while a store runs is said to need a restart, and the rest is taken', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 1 });
  const caller = new Caller(t, cluster);
  await cluster.changeTopic({ store_paxos_master_lease: 900, store_paxos_max_hold_threads: 7 }, '0-19');
  await said(cluster, /0 WARN .*topic\.store_paxos_master_lease: 900 instead of 1000: needs a restart/);
  await said(cluster, /0 WARN .*topic\.store_paxos_max_hold_threads: 7 instead of 200: needs a restart/);
  t.true((await caller.add(15, ['taken'])) > 0n);

  const stranger = { store_id: 2, addrs: [{ ip: '127.0.0.1', port: 9, paxos_port: 10 }], scale: 100, pub_ids: [1] };
  await writeFile(join(cluster.folder, 'store.conf'), JSON.stringify({ stores: [stranger] }));
  await said(cluster, /0 WARN .*127\.0\.0\.1:\d+ is not at its place of store 1 any more.*: needs a restart/);
  t.true((await caller.add(15, ['it has not left by that'])) > 0n);
});

test('a store whose address another store is listed with stays what it is', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 1 });
  const caller = new Caller(t, cluster);
  const other = { store_id: 2, addrs: cluster.addresses, scale: 100, pub_ids: [1] };
  const strangers = [{ ip: '127.0.0.1', port: 9, paxos_port: 10 }];
  const own = { store_id: STORE_ID, addrs: strangers, scale: 100, pub_ids: [1] };
  await writeFile(join(cluster.folder, 'store.conf'), JSON.stringify({ stores: [own, other] }));
  await said(cluster, /0 WARN .* is not at its place of store 1 any more.*: needs a restart/);
  t.true((await caller.add(5, ['store 1 still'])) > 0n);
});

test('replicas that the changed files list are known to clients, and to the replicas that run', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 1 });
  const added = { ip: '127.0.0.1', port: 9, paxos_port: 10 };
  const store = { store_id: STORE_ID, addrs: [...cluster.addresses, added], scale: 100, pub_ids: [1] };
  await writeFile(join(cluster.folder, 'store.conf'), JSON.stringify({ stores: [store] }));
  await said(cluster, /0 WARN the configuration and the members of the store differ: .*2/);
  const caller = new Caller(t, cluster);
  t.true((await caller.add(5, ['a member it becomes when an operator says so'])) > 0n);
});

test('a topic that is gone is refused: a store serves what it began with', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 1 });
  const path = (name: string): string => join(cluster.folder, name);
  const paths = { topic_config_path: path('topic.conf'), store_config_path: path('store.conf') };
  const other = { topic_infos: [{ topic_id: 1000, topic_name: 'other', ...paths }] };
  await writeFile(path('global.conf'), JSON.stringify(other));
  await said(cluster, /0 ERROR changed configuration refused, .*topic 1000 "test", which this store serves/);
  t.true((await new Caller(t, cluster).add(0, ['still'])) > 0n);
});

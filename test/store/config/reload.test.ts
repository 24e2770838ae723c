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

function untilLogged(cluster: StoreCluster, pattern: RegExp): Promise<void> {
  return cluster.until(`the log matches ${pattern}`, () => cluster.lines.some((line) => pattern.test(line)));
}

test('a store applies a changed configuration, and keeps the previous one if the change is invalid', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 1 });
  const caller = new Caller(t, cluster);
  await t.throwsAsync(caller.add(15, ['too early']), { message: 'Add: -10110' });
  const loaded_s = await metric(cluster, 'phxqueue_config_loaded_timestamp_seconds');
  await cluster.changeTopic({ items_byte_size_limit: 1_000 }, '0-19');
  await untilLogged(cluster, /0 INFO configuration reloaded/);
  t.true((await caller.add(15, ['in time'])) > 0n);
  await t.throwsAsync(caller.add(0, ['x'.repeat(2_000)]), { message: 'Add: 10108' }, 'the new size limit applies');
  t.true((await metric(cluster, 'phxqueue_config_loaded_timestamp_seconds')) > loaded_s);
  t.is(await metric(cluster, 'phxqueue_config_reloads_total'), 1);

  await cluster.changeTopic({ batch_limit: 'many' }, '0-29');
  await untilLogged(cluster, /0 ERROR changed configuration refused, .*batch_limit/);
  t.is(await metric(cluster, 'phxqueue_config_reload_failures_total'), 1);
  t.true((await caller.add(15, ['still'])) > 0n);
  await t.throwsAsync(caller.add(25, ['never']), { message: 'Add: -10110' });
});

test('a reload warns about settings that need a restart, and applies the others', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 1 });
  const caller = new Caller(t, cluster);
  await cluster.changeTopic({ store_paxos_master_lease: 900, store_paxos_max_hold_threads: 7 }, '0-19');
  await untilLogged(cluster, /0 WARN .*needs a restart .*store_paxos_master_lease configured=900 running=1000/);
  await untilLogged(cluster, /0 WARN .*needs a restart .*store_paxos_max_hold_threads configured=7 running=200/);
  t.true((await caller.add(15, ['taken'])) > 0n);

  const other_store = { store_id: 2, addrs: [{ ip: '127.0.0.1', port: 9, paxos_port: 10 }], scale: 100, pub_ids: [1] };
  await writeFile(join(cluster.folder, 'store.conf'), JSON.stringify({ stores: [other_store] }));
  await untilLogged(cluster, /0 WARN .*needs a restart .*store_id=1 address=127\.0\.0\.1:\d+ .*moved or removed/);
  t.true((await caller.add(15, ['the store still serves'])) > 0n);
});

test('a store keeps its id when the files assign its address to another store', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 1 });
  const caller = new Caller(t, cluster);
  const other = { store_id: 2, addrs: cluster.addresses, scale: 100, pub_ids: [1] };
  const other_addrs = [{ ip: '127.0.0.1', port: 9, paxos_port: 10 }];
  const own = { store_id: STORE_ID, addrs: other_addrs, scale: 100, pub_ids: [1] };
  await writeFile(join(cluster.folder, 'store.conf'), JSON.stringify({ stores: [own, other] }));
  await untilLogged(cluster, /0 WARN .*needs a restart .*store_id=1 .*moved or removed/);
  t.true((await caller.add(5, ['store 1 still'])) > 0n);
});

test('a replica added to the files causes a membership warning, and the store keeps serving', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 1 });
  const added = { ip: '127.0.0.1', port: 9, paxos_port: 10 };
  const store = { store_id: STORE_ID, addrs: [...cluster.addresses, added], scale: 100, pub_ids: [1] };
  await writeFile(join(cluster.folder, 'store.conf'), JSON.stringify({ stores: [store] }));
  await untilLogged(cluster, /0 WARN the store membership differs from the configuration .*2/);
  const caller = new Caller(t, cluster);
  t.true((await caller.add(5, ['the new replica is not a member yet'])) > 0n);
});

test('a reload that removes the topic is refused, and the store keeps serving', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 1 });
  const path = (name: string): string => join(cluster.folder, name);
  const paths = { topic_config_path: path('topic.conf'), store_config_path: path('store.conf') };
  const other = { topic_infos: [{ topic_id: 1000, topic_name: 'other', ...paths }] };
  await writeFile(path('global.conf'), JSON.stringify(other));
  await untilLogged(cluster, /0 ERROR changed configuration refused, .*topic 1000 \\"test\\", which this store serves/);
  t.true((await new Caller(t, cluster).add(0, ['still'])) > 0n);
});

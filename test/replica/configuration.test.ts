import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { SILENT_LOGGER } from '../../src/ts/common/diagnostics/logger.js';
import { loadGlobalConfig } from '../../src/ts/config/global_config.js';
import { LockConfiguration } from '../../src/ts/lock/configuration.js';
import { REPLICAS_MAX } from '../../src/ts/paxos/core/member_ids.js';
import { LOCK_ID, LockCluster } from '../lock/lock_fixture.js';
import { HOST } from '../paxos/transport/sockets.js';

/** Returns the configuration of the last of `replicas` replicas, and a function that rewrites the address list. */
async function configure(t: ExecutionContext, replicas: number, onChange: () => void) {
  const cluster = await LockCluster.prepare(t, { replicas });
  const global = loadGlobalConfig(cluster.global_config_path);
  const [files] = global.topics;
  const own = cluster.addresses.at(-1);
  if (files === undefined || own === undefined) throw new Error('the fixture must have a topic with a lock');
  const configuration = new LockConfiguration({
    global,
    files,
    own,
    lock_id: LOCK_ID,
    groups: 1,
    logger: SILENT_LOGGER,
    onChange,
  });
  t.teardown(() => configuration.close());
  type Addresses = typeof cluster.addresses;
  const path = join(cluster.folder, 'lock.conf');
  const change = async (changed: (addrs: Addresses) => Addresses): Promise<void> => {
    const lists = JSON.parse(await readFile(path, 'utf8'));
    lists.locks[0].addrs = changed(cluster.addresses);
    await writeFile(path, JSON.stringify(lists));
  };
  return { cluster, configuration, change };
}

test('refuses a reload with too many replicas, and keeps the old list', async (t) => {
  const { cluster, configuration, change } = await configure(t, 1, () => t.fail('the invalid list was applied'));
  const more = Array.from({ length: REPLICAS_MAX }, (_, i) => ({ ip: HOST, port: 10_001 + i, paxos_port: 20_001 + i }));
  await change((addrs) => [...addrs, ...more]);
  await cluster.until('the files are refused', () => configuration.state.refused !== null);
  t.regex(configuration.state.refused ?? '', /at most 16 nodes/);
  t.is(configuration.replicas.length, 1);
});

test('a replica that is removed from the address list has is_listed false, and keeps its previous peers', async (t) => {
  let changes = 0;
  const { cluster, configuration, change } = await configure(t, 3, () => {
    changes += 1;
  });
  t.true(configuration.is_listed);
  await change((addrs) => addrs.slice(0, 2));
  await cluster.until('the change is applied', () => changes === 1);
  t.false(configuration.is_listed);
  t.is(configuration.replicas.length, 3);
  await change((addrs) => addrs);
  await cluster.until('the second change is applied', () => changes === 2);
  t.true(configuration.is_listed);
});

test('a replica keeps its peers if a reload also lists its address in an earlier set', async (t) => {
  let changes = 0;
  const { cluster, configuration } = await configure(t, 3, () => {
    changes += 1;
  });
  const locks = [
    { lock_id: LOCK_ID + 1, addrs: cluster.addresses.slice(-1) },
    { lock_id: LOCK_ID, addrs: cluster.addresses },
  ];
  await writeFile(join(cluster.folder, 'lock.conf'), JSON.stringify({ locks }));
  await cluster.until('the change is applied', () => changes === 1);
  t.is(configuration.replicas.length, 3);
});

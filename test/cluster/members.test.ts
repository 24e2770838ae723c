import { execFile } from 'node:child_process';
import { rm } from 'node:fs/promises';
import { resolve } from 'node:path';
import { promisify } from 'node:util';
import test from 'ava';
import { KeyedLoad } from '../../harness/keyed_load.js';
import { type LocalCluster, READY_WITHIN_MS } from '../../harness/local_cluster.js';
import { Producer } from '../../src/ts/producer/producer.js';
import { PATIENT_PRODUCER } from '../support/patience.js';
import { assertBalanced, deploy, pauseOf, prepare, SETTLE_WITHIN_MS, says } from './fixture.js';

const TOOL = resolve('bin/store_tool_main');

/** Runs the tool; its output, or what it complained of. */
async function members(cluster: LocalCluster, ...args: string[]): Promise<{ code: number; text: string }> {
  const command = [TOOL, '-f', cluster.global_config_path, 'members', ...args];
  try {
    const { stdout, stderr } = await promisify(execFile)(process.execPath, command);
    return { code: 0, text: stdout + stderr };
  } catch (error) {
    if (!(error instanceof Error && 'code' in error && 'stdout' in error && 'stderr' in error)) throw error;
    return { code: Number(error.code), text: `${error.stdout}${error.stderr}` };
  }
}

/** What the tool lists once it finds nothing wrong, or at last: groups may be on their way to another master. */
async function listed(cluster: LocalCluster): Promise<{ code: number; text: string }> {
  const deadline_ms = performance.now() + READY_WITHIN_MS;
  for (;;) {
    const found = await members(cluster);
    if (found.code === 0 || performance.now() > deadline_ms) return found;
  }
}

/** How the tool fails once it names this reason, or at last: it tells of its last round, which may find no master. */
async function refused(cluster: LocalCluster, why: RegExp, ...args: string[]): Promise<{ code: number; text: string }> {
  const deadline_ms = performance.now() + READY_WITHIN_MS;
  for (;;) {
    const found = await members(cluster, ...args, '--timeout', '1');
    if (found.code !== 1 || why.test(found.text) || performance.now() > deadline_ms) return found;
  }
}

/** Gives the configuration with so many stores to these stores, one after the other, and to the consumer. */
async function reconfigure(cluster: LocalCluster, count: number, stores: readonly number[]): Promise<void> {
  await cluster.configureStores(count);
  for (const store of stores) {
    await cluster.stores[store]?.stop();
    cluster.stores[store]?.start();
    await cluster.storeReady(store);
  }
  await cluster.consumers[0]?.stop();
  cluster.consumers[0]?.start();
  await cluster.consumerReady(0);
}

test.serial(
  'a store grows from three to five replicas and shrinks again under load, and nothing is lost',
  async (t) => {
    const options = { stores: 5, configured_stores: 3, groups: 4 };
    const { cluster, ledger, load } = await prepare(t, options);
    for (const store of [0, 1, 2]) cluster.stores[store]?.start();
    cluster.consumers[0]?.start();
    await cluster.ready();
    await load.run(300);

    await reconfigure(cluster, 5, [0, 1, 2]);
    t.true(await cluster.storeLogged(0, 'replica 4 is in the configuration, but is not a member of any Paxos group'));
    const producer = await Producer.open({ global_config_path: cluster.global_config_path, ...PATIENT_PRODUCER });
    t.teardown(() => producer.close());
    const busy = new KeyedLoad({ producer, ledger, keys: 50, pause_ms: pauseOf(100) });
    const over = new AbortController();
    const running = busy.run(Number.MAX_SAFE_INTEGER, over.signal);
    cluster.stores[3]?.start();
    cluster.stores[4]?.start();
    t.true(await says(cluster, 3, /an operator has to add it/));
    for (const place of ['4', '5']) {
      t.like(await members(cluster, 'add', place), { code: 0 }, `place ${place}`);
    }
    const grown = await listed(cluster);
    t.is(grown.code, 0, grown.text);
    t.is(grown.text.match(/ votes +4 +0 /g)?.length, 5, grown.text);
    await Promise.all([cluster.stores[0]?.kill(), cluster.stores[1]?.kill()]);
    t.is(await ledger.reached(ledger.balance().acknowledged + 500, SETTLE_WITHIN_MS), true, 'any three of five serve');
    cluster.stores[0]?.start();
    cluster.stores[1]?.start();
    await cluster.storeReady(0);
    await cluster.storeReady(1);

    for (const place of ['5', '4']) {
      const removed = await members(cluster, 'remove', place);
      t.is(removed.code, 0, removed.text);
      t.regex(removed.text, /was removed from all groups: stop it/);
      await cluster.stores[Number(place) - 1]?.stop();
    }
    over.abort();
    await running;
    await reconfigure(cluster, 3, [0, 1, 2]);
    const shrunk = await listed(cluster);
    t.is(shrunk.code, 0, shrunk.text);
    await load.run(300);
    await assertBalanced(t, ledger, load.report().acknowledged + busy.report().acknowledged);
  },
);

test.serial('what cannot be done is said, with the exit code', async (t) => {
  const { cluster, load } = await deploy(t, { consumers: 0 });
  await load.run(50);
  await cluster.stores[2]?.kill();
  const alone = await refused(cluster, /only 2 of 3/, 'remove', '2');
  t.is(alone.code, 1);
  t.regex(alone.text, /only 2 of 3 voters are reachable: the group could lose its quorum/);
  const broken = await members(cluster);
  t.is(broken.code, 1);
  t.regex(broken.text, /! replica 3: no answer/);
  const json = await members(cluster, '--json');
  t.regex(json.text, /^\{"groups":1,"places":\[\{"place":1,/);
  const nobody = await refused(cluster, /is not connected/, 'add', '4');
  t.is(nobody.code, 1);
  t.regex(nobody.text, /replica 4 is not connected/);
  for (const wrong of [['add'], ['remove', 'nobody'], ['promote'], ['list', '1'], ['remove', '1', '--learner']]) {
    t.is((await members(cluster, ...wrong)).code, 2, wrong.join(' '));
  }
  // Down for good: it may go, and what is left are two that both have to be up.
  t.is((await members(cluster, 'remove', '3')).code, 0);
  await rm(cluster.storeFolder(2), { recursive: true });
  await load.run(50);
});

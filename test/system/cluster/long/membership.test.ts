/**
 * Changes the membership of a running store with `store_tool_main members`. A `ledger` records which items the store
 * acknowledged and which were delivered, and `ledger.balance()` returns its totals. `assertBalanced` asserts that every
 * acknowledged item was delivered, in the order of its key.
 */
import { execFile } from 'node:child_process';
import { rm } from 'node:fs/promises';
import { resolve } from 'node:path';
import { promisify } from 'node:util';
import test from 'ava';
import { KeyedLoad } from '../../../../harness/keyed_load.js';
import { type LocalCluster, READY_WITHIN_MS } from '../../../../harness/local_cluster.js';
import { Producer } from '../../../../src/ts/producer/producer.js';
import { like } from '../../../support/like.js';
import { LONG_PRODUCER_TIMEOUTS } from '../../../support/waiting.js';
import { assertBalanced, deploy, prepare, SETTLE_WITHIN_MS, waitForReadyz } from '../fixture.js';

const TOOL = resolve('bin/store_tool_main');

/** Runs `store_tool_main members`. Returns its exit code, and its stdout followed by its stderr. */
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

/** Lists the members until the tool reports no problem or time runs out, because leadership may still be moving. */
async function listWhenHealthy(cluster: LocalCluster): Promise<{ code: number; text: string }> {
  const deadline_ms = performance.now() + READY_WITHIN_MS;
  for (;;) {
    const found = await members(cluster);
    if (found.code === 0 || performance.now() > deadline_ms) return found;
  }
}

/**
 * Repeats a failing command until its output matches `reason` or time runs out. The tool retries until its own timeout
 * and prints only the last error, which may be that it found no master.
 */
async function expectRefusal(
  cluster: LocalCluster,
  reason: RegExp,
  ...args: string[]
): Promise<{ code: number; text: string }> {
  const deadline_ms = performance.now() + READY_WITHIN_MS;
  for (;;) {
    const found = await members(cluster, ...args, '--timeout', '1');
    if (found.code !== 1 || reason.test(found.text) || performance.now() > deadline_ms) return found;
  }
}

/** Configures `count` replicas, then restarts the given stores one by one, and then the consumer. */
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
  'a store grows from three to five replicas and shrinks again under load, and no item is lost',
  async (t) => {
    const options = { stores: 5, configured_stores: 3, groups: 4 };
    // `ledger` compares the items acknowledged to the producer with the items that consumers received.
    const { cluster, ledger, load } = await prepare(t, options);
    for (const store of [0, 1, 2]) cluster.stores[store]?.start();
    cluster.consumers[0]?.start();
    await cluster.ready();
    await load.run(300);

    await reconfigure(cluster, 5, [0, 1, 2]);
    t.true(await cluster.storeLogged(0, 'node 4 is in the configuration, but is not a member of any Paxos group'));
    const producer = await Producer.open({ global_config_path: cluster.global_config_path, ...LONG_PRODUCER_TIMEOUTS });
    t.teardown(() => producer.close());
    const background_load = new KeyedLoad({ producer, ledger, keys: 50, pause_ms: 0 });
    const stop_load = new AbortController();
    const running = background_load.run(Number.MAX_SAFE_INTEGER, stop_load.signal);
    cluster.stores[3]?.start();
    cluster.stores[4]?.start();
    t.true(await waitForReadyz(cluster, 3, /an operator has to add it/));
    for (const replica of ['4', '5']) {
      like(t, await members(cluster, 'add', replica), { code: 0 }, `replica ${replica}`);
    }
    const grown = await listWhenHealthy(cluster);
    t.is(grown.code, 0, grown.text);
    t.is(grown.text.match(/ votes +4 +0 /g)?.length, 5, grown.text);
    await Promise.all([cluster.stores[0]?.kill(), cluster.stores[1]?.kill()]);
    t.is(
      await ledger.reached(ledger.balance().acknowledged + 500, SETTLE_WITHIN_MS),
      true,
      'three of five replicas serve',
    );
    cluster.stores[0]?.start();
    cluster.stores[1]?.start();
    await cluster.storeReady(0);
    await cluster.storeReady(1);

    for (const replica of ['5', '4']) {
      const removed = await members(cluster, 'remove', replica);
      t.is(removed.code, 0, removed.text);
      t.regex(removed.text, /was removed from all groups: stop it/);
      await cluster.stores[Number(replica) - 1]?.stop();
    }
    stop_load.abort();
    await running;
    await reconfigure(cluster, 3, [0, 1, 2]);
    const shrunk = await listWhenHealthy(cluster);
    t.is(shrunk.code, 0, shrunk.text);
    await load.run(300);
    await assertBalanced(t, ledger, load.report().acknowledged + background_load.report().acknowledged);
  },
);

test.serial('the members command reports a change that it cannot make, and sets the exit code', async (t) => {
  const { cluster, load } = await deploy(t, { consumers: 0 });
  await load.run(50);
  await cluster.stores[2]?.kill();
  const unsafe_removal = await expectRefusal(cluster, /only 2 of 3/, 'remove', '2');
  t.is(unsafe_removal.code, 1);
  t.regex(unsafe_removal.text, /only 2 of 3 voters are reachable: the group could lose its quorum/);
  const degraded = await members(cluster);
  t.is(degraded.code, 1);
  t.regex(degraded.text, /! replica 3: no answer/);
  const json = await members(cluster, '--json');
  t.regex(json.text, /^\{"groups":1,"places":\[\{"place":1,/);
  const absent = await expectRefusal(cluster, /has not connected to join/, 'add', '4');
  t.is(absent.code, 1);
  t.regex(absent.text, /replica 4 has not connected to join/);
  for (const invalid of [['add'], ['remove', 'unknown'], ['promote'], ['list', '1'], ['remove', '1', '--learner']]) {
    t.is((await members(cluster, ...invalid)).code, 2, invalid.join(' '));
  }
  // A replica that is down can be removed. The two that remain must then both be up.
  t.is((await members(cluster, 'remove', '3')).code, 0);
  await rm(cluster.storeFolder(2), { recursive: true });
  await load.run(50);
});

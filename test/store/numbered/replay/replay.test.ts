/**
 * A replay moves a consumer group's cursor back, so that acknowledged items that the store still retains (its history)
 * are delivered again.
 */
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { reconcile } from '../../../../src/ts/cli/store_tool/reconcile.js';
import { type ReplayOptions, replay } from '../../../../src/ts/cli/store_tool/replay.js';
import { RpcClient } from '../../../../src/ts/rpc/client/client.js';
import type { ReconciliationReport } from '../../../../src/ts/store/numbered/reconciliation/report.js';
import type { QueueDepth } from '../../../../src/ts/store/status.js';
import { callJson } from '../../../../src/ts/store_client/operator/replica_call.js';
import { NO_LEADER_BALANCING } from '../../../cluster/fixture.js';
import { fullTest } from '../../../support/tiers.js';
import { Caller } from '../../caller.js';
import { NO_CURSOR } from '../../requests.js';
import { StoreCluster } from '../../store_fixture.js';

const QUEUE = 3;

/** Avoids master changes, because a new master would not know the latest deliveries and acknowledgements. */
const STABLE_MASTERS = { store_paxos_master_lease: 3_000, ...NO_LEADER_BALANCING };
/** Also makes each replica trim its excess history every second. */
const FREQUENT_TRIMS = { store_make_cp_interval_s: 1, ...STABLE_MASTERS };

interface Setup {
  readonly cluster: StoreCluster;
  readonly caller: Caller;
  readonly client: RpcClient;
}

async function setUp(t: ExecutionContext, topic = {}): Promise<Setup> {
  const cluster = await StoreCluster.start(t, { replicas: 3, topic });
  const client = new RpcClient();
  t.teardown(() => client.close());
  return { cluster, client, caller: new Caller(t, cluster) };
}

/** Fetches and acknowledges all items, and returns their cursors. */
async function consume(caller: Caller): Promise<bigint[]> {
  const cursors: bigint[] = [];
  let { items, next_cursor_id } = await caller.get(QUEUE, NO_CURSOR, NO_CURSOR);
  while (items.length > 0) {
    cursors.push(...items.map(({ cursor_id }) => cursor_id));
    ({ items, next_cursor_id } = await caller.get(QUEUE, next_cursor_id, next_cursor_id));
  }
  return cursors;
}

/** The number of items of the queue that a replica retains. */
async function retainedItems(cluster: StoreCluster, replica: number): Promise<number> {
  const page = await fetch(`http://127.0.0.1:${cluster.store(replica).admin_port}/status`);
  const { queues }: { queues: readonly QueueDepth[] } = JSON.parse(await page.text());
  return queues.find(({ queue }) => queue === QUEUE)?.items ?? 0;
}

/**
 * Runs the store tool's `replay` command until it succeeds, and returns its output lines. An empty `request` only asks
 * for the progress of earlier replays.
 */
async function tool({ cluster, client }: Setup, request: ReplayOptions['request']): Promise<string[]> {
  let lines: string[] = [];
  await cluster.until('the tool is answered', async () => {
    lines = [];
    return (await replay({ client, addresses: cluster.addresses, request, print: (line) => lines.push(line) })) === 0;
  });
  return lines;
}

/**
 * Asserts that reconciliation, the store's comparison of delivered with appended items, is clean: it found no mismatch,
 * and no consumer group moved past items without that comparison ("not tracked").
 */
async function clean(t: ExecutionContext, { cluster, client }: Setup): Promise<void> {
  const lines: string[] = [];
  const print = (line: string): void => void lines.push(line);
  t.is(await reconcile({ client, addresses: cluster.addresses, queue_id: QUEUE, print }), 0, lines.join('\n'));
  t.false(
    lines.some((line) => line.includes('items were not tracked')),
    lines.join('\n'),
  );
}

/** Writes `replay_infos` to the topic configuration, which the replicas read when they start. */
async function configure(cluster: StoreCluster, replay_infos: readonly object[]): Promise<void> {
  const path = join(cluster.folder, 'topic.conf');
  const file: object = JSON.parse(await readFile(path, 'utf8'));
  await writeFile(path, JSON.stringify({ ...file, replay_infos }));
}

async function replicated(cluster: StoreCluster): Promise<void> {
  await cluster.until('acknowledgements are replicated', () => {
    return [0, 1, 2].every((i) => cluster.store(i).cursors_waiting === 0);
  });
}

test.serial('a replay by cursor redelivers the items after the cursor and reports its progress', async (t) => {
  const setup = await setUp(t, STABLE_MASTERS);
  const { caller, cluster } = setup;
  for (let i = 0; i < 5; i += 1) await caller.add(QUEUE, ['a', 'b']);
  t.is((await consume(caller)).length, 10);
  await replicated(cluster);
  const lines = await tool(setup, { cursor: 4 });
  t.is(
    lines.filter((line) => line.endsWith('consumer group 1: rewound from cursor 10 to 4')).length,
    1,
    lines.join('\n'),
  );
  t.true((await tool(setup, {})).some((line) => line.endsWith('replay of 4 to 10: at cursor 4')));
  // A consumer that is unaware of the replay sends its old cursors.
  const { items } = await caller.get(QUEUE, 10n, 10n);
  t.deepEqual(
    items.map(({ cursor_id }) => cursor_id),
    [5n, 6n, 7n, 8n, 9n, 10n],
  );
  t.deepEqual(await consume(caller), [5n, 6n, 7n, 8n, 9n, 10n]);
  await replicated(cluster);
  t.true((await tool(setup, {})).some((line) => line.endsWith('replay of 4 to 10: done')));
  await clean(t, setup);
});

fullTest('a replay by time redelivers the items added since then, only to the selected consumer groups', async (t) => {
  const setup = await setUp(t, STABLE_MASTERS);
  const { caller, cluster } = setup;
  await caller.add(QUEUE, ['before', 'before']);
  const second = Math.floor(Date.now() / 1_000) + 1;
  await cluster.until('the next second has come', () => Date.now() >= second * 1_000);
  for (let i = 0; i < 3; i += 1) await caller.add(QUEUE, ['after']);
  t.is((await consume(caller)).length, 5);
  await replicated(cluster);
  await tool(setup, { timestamp_s: second, consumer_group_ids: [2] });
  await tool(setup, { timestamp_s: second, pub_ids: [7] });
  t.deepEqual(await consume(caller), []);
  await tool(setup, { timestamp_s: second, consumer_group_ids: [1], pub_ids: [1] });
  t.deepEqual(await consume(caller), [3n, 4n, 5n]);
  await tool(setup, { timestamp_s: 0 });
  t.deepEqual(await consume(caller), [1n, 2n, 3n, 4n, 5n]);
  await replicated(cluster);
  await clean(t, setup);
});

fullTest('reports skipped items when a replica with less history takes over during a replay', async (t) => {
  const setup = await setUp(t, FREQUENT_TRIMS);
  const { caller, client, cluster } = setup;
  // Reconciliation starts in a Paxos group when the group applies its first AUDIT command, which the master proposes.
  // `not_begun` counts the Paxos groups that have not applied one yet.
  await cluster.until('every Paxos group has applied its first AUDIT', async () => {
    const reports = cluster.addresses.map((address) =>
      callJson<ReconciliationReport>(client, address, 'Reconcile', ''),
    );
    return (await Promise.all(reports)).every((report) => typeof report !== 'string' && report.not_begun === 0);
  });
  await caller.add(QUEUE, ['a', 'b', 'c', 'd', 'e', 'f']);
  t.is((await consume(caller)).length, 6);
  await replicated(cluster);
  // The other two replicas trim all items while the first one is down.
  await cluster.store(0).close();
  await cluster.changeTopic({ ...FREQUENT_TRIMS, store_paxos_hold_log_count: 0 });
  await cluster.until(
    'the other replicas retain no items',
    async () => (await retainedItems(cluster, 1)) + (await retainedItems(cluster, 2)) === 0,
  );
  await cluster.changeTopic(FREQUENT_TRIMS);
  await cluster.startOne(0);
  await caller.add(QUEUE, ['g']);
  await cluster.until('the replica that retains all items leads', async () => {
    if ((await tool(setup, { cursor: 1 })).some((line) => line.endsWith('rewound from cursor 6 to 1'))) return true;
    // Make `cluster.store(0)` the master of every Paxos group. `handOver` takes a 1-based replica number, whereas
    // `store` takes a 0-based index.
    await caller.handOver(1);
    return false;
  });
  const { items, next_cursor_id } = await caller.get(QUEUE, NO_CURSOR, NO_CURSOR, { limit: 2 });
  t.is(items.length, 2);
  await caller.get(QUEUE, next_cursor_id, next_cursor_id, { limit: 0 });
  await cluster.store(0).close();
  t.deepEqual(await consume(caller), [7n]);
  await cluster.until('the remaining items are reported as skipped', async () => {
    const lines: string[] = [];
    await replay({ client, addresses: cluster.addresses, request: {}, print: (line) => lines.push(line) });
    return lines.some((line) => line.endsWith('replay of 1 to 6: cut short, 3 items may not have been redelivered'));
  });
});

fullTest('a configured replay runs once, despite restarts and failovers', async (t) => {
  const setup = await setUp(t);
  const { caller, cluster } = setup;
  await caller.add(QUEUE, ['a', 'b', 'c']);
  t.is((await consume(caller)).length, 3);
  await replicated(cluster);
  await cluster.haltAll();
  const entry = { consumer_group_ids: [1], pub_ids: [], cursor_id: '1' };
  await configure(cluster, [entry]);
  const done = (): number => cluster.lines.filter((line) => line.includes('applied replay_infos entry')).length;
  await cluster.startAll();
  await cluster.until('the entry is done', () => done() === 1);
  t.deepEqual(await consume(caller), [2n, 3n]);
  await replicated(cluster);
  await cluster.haltAll();
  await cluster.startAll();
  // Once a second entry has run, the store must have checked the first one again too.
  await cluster.haltAll();
  await configure(cluster, [entry, { ...entry, cursor_id: '2' }]);
  await cluster.startAll();
  await cluster.until('the new entry is done', () => done() === 2);
  t.deepEqual(await consume(caller), [3n]);
  await cluster.store(0).close();
  t.deepEqual(await consume(caller), []);
  t.is(done(), 2);
});

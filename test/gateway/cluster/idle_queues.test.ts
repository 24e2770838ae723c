/** The periodic work of a node passes over idle queues. */
import test, { type ExecutionContext } from 'ava';
import { Counts } from '../../../src/ts/gateway/cluster/counts.js';
import { type ReplicaTotals, readTotals } from '../../../src/ts/gateway/cluster/totals_reader.js';
import { historyQuotas } from '../../../src/ts/store/host/memory/history_quotas.js';
import type { NewQueueSettings } from '../../../src/ts/store_client/queues/catalog/catalog_client.js';
import { startMaster } from '../../store/named/master/fixture.js';
import { TOPIC_ID } from '../../store/requests.js';

/** Starts a store with the queues "jobs" and "idle". */
async function start(t: ExecutionContext, settings: NewQueueSettings = {}) {
  const master = await startMaster(t, settings);
  const { cluster, store, client, run } = master;
  await run(client.catalog.createQueue('idle'));
  const target = { client: cluster.rpc, ids: { topic_id: TOPIC_ID, store_id: 1 }, addresses: store.addrs };
  let last: ReplicaTotals | null = null;
  /** `sent` has the names of the queues whose counts were in the reply. */
  async function read(known = last) {
    last = await run(readTotals(target, { ip: '127.0.0.1', port: 1, paxos_port: 0 }, known));
    const partitions = last?.led.get(0) ?? [];
    const sent = partitions.filter((each) => !known?.led.get(0)?.includes(each)).map(({ queue }) => queue);
    return { partitions, sent, revision: last?.revision };
  }
  return { ...master, read };
}

test('a master sends counts again only after a command, and the gateway lets ready messages age', async (t) => {
  const { read, send, receive, client, clock, run } = await start(t);
  t.deepEqual((await read()).sent, ['jobs', 'idle']);
  t.deepEqual((await read()).sent, []);
  await send('a');
  t.deepEqual((await read()).sent, ['jobs']);
  await clock.advance(3_000);
  const aged = await read();
  const age_ms = aged.partitions.find(({ queue }) => queue === 'jobs')?.groups[0]?.stats?.oldest_ready_age_ms ?? 0;
  t.deepEqual([aged.sent, Math.floor(age_ms / 1_000)], [[], 3]);
  await receive();
  t.deepEqual((await read()).sent, ['jobs']);
  await run(client.catalog.deleteQueue('idle'));
  const { partitions, sent } = await read();
  t.deepEqual([sent, partitions.map(({ groups }) => groups[0]?.stats?.in_flight)], [[], [1]]);
});

test('a gateway learns that a worker has begun to wait for a rate limit', async (t) => {
  const { read, send, receive, clock } = await start(t, { rate_per_s: 0.02 });
  const isDeliverable = async () =>
    (await read()).partitions.find(({ queue }) => queue === 'jobs')?.groups[0]?.deliverable;
  await clock.advance(2_000);
  await send('a', 'b');
  t.is((await receive()).length, 1);
  await clock.advance(2_000);
  t.true(await isDeliverable());
  t.is((await receive()).length, 0);
  t.false(await isDeliverable());
});

test('a gateway gets all counts of a Paxos group that it lacks, and all counts of a new process', async (t) => {
  const { read, store } = await start(t);
  const { revision, partitions } = await read();
  t.is((await read({ revision, paxos_groups: 1, led: new Map() })).sent.length, 2);
  store.restart();
  await read(null);
  t.is((await read({ revision, paxos_groups: 1, led: new Map([[0, partitions]]) })).sent.length, 2);
});

test('a gateway lists an unchanged empty queue without adding up its counters', async (t) => {
  const { read, send } = await start(t);
  const counts = new Counts();
  const { partitions } = await read();
  await counts.update(1, 0, partitions);
  Object.defineProperty(partitions[1]?.groups[0]?.stats, 'acknowledged', { get: () => t.fail('a counter was read') });
  await send('a');
  await counts.update(1, 0, (await read()).partitions);
  const { queues } = await counts.summarize(0);
  t.deepEqual([queues.get('idle')?.ready, queues.get('jobs')?.ready, counts.takeTraffic().total.sent], [0, 1, 1]);
});

test('sweeps do not visit the tables of an unchanged partition beside a busy one', async (t) => {
  const { store, clock, send } = await start(t);
  await clock.advance(2_000);
  store.partition('idle').tables = () => t.fail('the tables were visited');
  Object.defineProperty(store.partition('idle').dedup, 'oldest_ms', { get: () => t.fail('the times were checked') });
  await send('a');
  await clock.advance(2_000);
  t.is(store.state.firstNeeded(), store.partition('jobs').messages.firstInstance());
});

test('no queue is visited for its share of the history while all histories fit', async (t) => {
  const { context } = (await start(t)).store.queues;
  context.memory.accounts.queues.values = () => t.fail('the queues were visited');
  t.is(historyQuotas(context).size, 0);
});

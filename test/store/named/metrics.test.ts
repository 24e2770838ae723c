/** The metrics of named queues while partitions move, and while queues and groups are deleted. */
import test, { type ExecutionContext } from 'ava';
import { Registry } from 'prom-client';
import { ReplicaMetrics } from '../../../src/ts/replica/metrics.js';
import { observeNamedQueues } from '../../../src/ts/store/host/metrics/metrics.js';
import { like } from '../../support/like.js';
import { startVirtual, type VirtualStore } from '../../support/virtual_store.js';
import { message, receiptsOf, sendAll } from './fixture.js';
import { startMoves } from './moves/fixture.js';

/** Resolves to the values of a metric for the queue "jobs", by group. */
async function scrape(store: VirtualStore, name: string): Promise<number[]> {
  const metrics = new ReplicaMetrics(new Registry(), 'store');
  observeNamedQueues(metrics, store.queues);
  const samples = (await metrics.registry.metrics()).matchAll(
    new RegExp(`^phxqueue_${name}\\{queue="jobs".* (\\S+)$`, 'gm'),
  );
  return Array.from(samples, ([, value]) => Number(value));
}

const keyed = (count: number) => Array.from({ length: count }, (_, at) => message('x', { key: `key-${at}` }));

/** Creates a queue with two partitions and 20 dead letters. */
async function startWithDeadLetters(t: ExecutionContext, stores: number[], level?: number) {
  const moves = await startMoves(t, { partitions: 2, stores }, level);
  const { client, run, receive } = moves;
  async function fail(count: number): Promise<void> {
    await run(sendAll(client, 'jobs', ...keyed(count)));
    for (const _ of [0, 1])
      await run(client.leases.nack('jobs', receiptsOf(await receive()), { dead: true, refused: true }));
  }
  await fail(20);
  return { fail, ...moves };
}

test('a partition that leaves lowers no counter and no histogram', async (t) => {
  const { source, move } = await startWithDeadLetters(t, [2]);
  await move([2, 3]);
  t.true(((await scrape(source, 'group_dead'))[0] ?? 20) < 20);
  t.deepEqual(await scrape(source, 'queue_sent_total'), [20]);
  t.deepEqual(await scrape(source, 'group_dead_lettered_total'), [20]);
  t.deepEqual(await scrape(source, 'group_running_seconds_count'), [20]);
});

test('after a move, each new event counts in exactly one store', async (t) => {
  const { source, target, move, fail } = await startWithDeadLetters(t, [2]);
  await move([2, 3]);
  await fail(10);
  const [in_source = 0] = await scrape(source, 'group_dead_lettered_total');
  const [in_target = 0] = await scrape(target, 'group_dead_lettered_total');
  t.true(in_source > 20);
  t.is(in_source + in_target, 30);
});

test('a partition that arrives raises no counter, not even after a restart from a checkpoint', async (t) => {
  const { target, move } = await startWithDeadLetters(t, [2, 3]);
  const before = await scrape(target, 'group_dead_lettered_total');
  await move([3]);
  t.deepEqual(await scrape(target, 'group_dead'), [20]);
  t.deepEqual(await scrape(target, 'group_dead_lettered_total'), before);
  target.checkpoint();
  target.restart();
  t.deepEqual(await scrape(target, 'group_dead_lettered_total'), before);
});

test('the stored commands of a move below feature level 5 record no counts', async (t) => {
  const { cluster, source, target, move } = await startWithDeadLetters(t, [2], 8);
  for (const store of cluster.stores) store.writeOldCommands(4);
  await move([2, 3]);
  like(t, [...source.state.placements.values()], [{ counts_at_departure: { length: 0 } }]);
  like(t, [...target.state.placements.values()], [{ counts_at_arrival: { length: 0 } }]);
});

/** Creates a queue in two Paxos groups. `halt` lets only one further command with this operation through. */
async function startInTwoPaxosGroups(t: ExecutionContext) {
  const virtual = startVirtual(t, 1, 2);
  const { client, store, clock, run } = virtual;
  await run(client.catalog.createQueue('jobs', { partitions: 2, groups: ['default', 'audit'] }));
  await run(sendAll(client, 'jobs', ...keyed(20)));
  async function haltAfterFirst(halted: string, change: () => Promise<unknown>): Promise<void> {
    const before = store.log.count(halted);
    let seen = 0;
    store.log.intercept = (operation) => operation === halted && ++seen > 1 && new Promise(() => undefined);
    change().catch(() => undefined);
    await clock.until('one partition has changed', () => store.log.count(halted) > before && seen > 1);
  }
  return { haltAfterFirst, ...virtual };
}

test('a partition with sparse state counts its replaced messages before any dedup_id or checkpoint', async (t) => {
  const { client, store, run } = startVirtual(t);
  await run(client.catalog.createQueue('jobs'));
  await run(sendAll(client, 'jobs', message('x', { retry: { max_attempts: 2 } })));
  t.deepEqual(await scrape(store, 'queue_replaced_total'), [0]);
});

test("a queue's series end when its first partition is deleted", async (t) => {
  const { client, store, haltAfterFirst } = await startInTwoPaxosGroups(t);
  t.deepEqual(await scrape(store, 'queue_sent_total'), [20]);
  await haltAfterFirst('close', () => client.catalog.deleteQueue('jobs'));
  t.deepEqual(await scrape(store, 'queue_sent_total'), []);
});

test("a group's series end when it is deleted in the first partition", async (t) => {
  const { client, store, haltAfterFirst } = await startInTwoPaxosGroups(t);
  await haltAfterFirst('install', () => client.catalog.deleteGroup('jobs', 'audit'));
  t.deepEqual(await scrape(store, 'group_ready'), [20]);
});

test('a group that is created again starts with empty counters and histograms', async (t) => {
  const { client, store, run } = await startInTwoPaxosGroups(t);
  const receive = () => run(client.receive('jobs', { group: 'audit' }));
  await receive();
  await run(client.catalog.deleteGroup('jobs', 'audit'));
  await run(client.catalog.putGroup('jobs', 'audit'));
  await receive();
  t.deepEqual(await scrape(store, 'group_received_total'), [0, 1]);
  t.deepEqual(await scrape(store, 'group_waiting_seconds_count'), [1]);
  t.is([...store.queues.context.memory.accounts.queues.values()][0]?.durations.size, 1);
});

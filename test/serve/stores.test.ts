/** One cluster of two stores with one node each. The tests build on each other. */
import { readdir, rename, rm } from 'node:fs/promises';
import test from 'ava';
import { ServeCluster, type ServeProcess } from '../../harness/serve_cluster.js';
import { startFirstNode, startJoining } from '../../harness/serve_stores.js';
import type { Members } from '../../src/ts/gateway/api/member_routes.js';
import type { Stores } from '../../src/ts/gateway/api/store_routes.js';
import type { ClusterJson, ReconciliationJson, UpgradeJson } from '../../src/ts/gateway/cluster/schemas.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { connect } from '../../src/ts/sdk/client.js';
import { askMember } from '../../src/ts/store_client/operator/member_list.js';
import { startReceiver } from '../gateway/push/fixture.js';
import { fullTest } from '../support/tiers.js';
import { assertEventually, TEST_TIMEOUT_MS, until } from '../support/waiting.js';
import { Orders, type Received, request } from './fixture.js';
import { cli, keyOfIndex, place, untilStores } from './stores_fixture.js';

const STORES = '/v1/cluster/stores';
let cluster: ServeCluster;
let first: ServeProcess;
let second: ServeProcess;

const healthAt = async (node: ServeProcess): Promise<unknown> =>
  (await request<ClusterJson>([node], 'GET', '/v1/cluster')).health;
const metricsOf = async ({ url }: ServeProcess): Promise<string> => (await fetch(`${url}/metrics`)).text();

test.before(async () => {
  cluster = await ServeCluster.start({ nodes: 0 });
  first = await startFirstNode(cluster, '--site', 'east');
  second = await cluster.newNode();
});
test.beforeEach((t) => t.timeout(2 * TEST_TIMEOUT_MS));
test.after.always(() => cluster.close());

test.serial('a store gets no partition until its node has joined', async (t) => {
  const added = await cli(first, 'cluster', 'stores', 'add', second.address, '--weight', '300').succeeded();
  t.true(added.stdout.includes(`phxqueue serve --join ${first.address} --self ${second.address}`));
  t.deepEqual(await place(first, 'early', { partitions: 4 }), [1, 1, 1, 1]);
  await t.throwsAsync(place(first, 'refused', { stores: [2] }), {
    code: 'invalid_argument',
    message: /no active store 2/,
  });
  await assertEventually(t, () => healthAt(first), { status: 'healthy', reason: 'The node is ready.' });

  await startJoining(second, first).ready();
  await untilStores([first], [1, 2]);
  await untilStores([second], [1, 2]);
  const { stores } = await request<Stores>([second], 'GET', STORES);
  t.like(stores, [
    { id: 1, state: 'active', weight: 100, partitions: 4, members: [{ address: first.address, site: 'east' }] },
    { id: 2, state: 'active', weight: 300, partitions: 0, members: [{ address: second.address, ready: true }] },
  ]);
});

test.serial('partitions follow the weights, or the stores that a queue names', async (t) => {
  t.deepEqual(await place(second, 'weighted', { partitions: 4 }), [1, 2, 2, 2]);
  await request([second], 'PATCH', `${STORES}/2`, { weight: 0 });
  t.deepEqual(await place(first, 'kept-off', { partitions: 2 }), [1, 1]);
  t.deepEqual(await place(first, 'named', { partitions: 2, stores: [2] }), [2, 2]);
  await t.throwsAsync(place(first, 'named', { stores: [1] }), { code: 'queue_exists', message: /store 2/ });
  await request([second], 'PATCH', `${STORES}/2`, { weight: 100 });

  const client = await connect(first.url, { timeoutMs: TEST_TIMEOUT_MS });
  t.teardown(() => client.close());
  await client.createQueue('named', { stores: [2], maxAttempts: 9, ifExists: 'update' });
  t.like(await client.queue('named').info(), { placement: [2, 2], maxAttempts: 9 });
});

test.serial('each node serves the partitions of both stores, and dead letters cross between them', async (t) => {
  const orders = await Orders.create({ nodes: [second] }, 'orders', { stores: [1, 2] });
  await orders.send();
  t.deepEqual(await orders.drain(), orders.sent);

  await place(first, 'failed', { stores: [1] });
  await place(first, 'failing', { stores: [2], dead_letter_queue: 'failed' });
  await request([first], 'POST', '/v1/queues/failing/messages', { messages: [{ body: 'x', dedup_id: 'x' }] });
  const receive = async (queue: string): Promise<Received[]> => {
    const body = { wait_ms: 60_000 };
    return (await request<{ messages: Received[] }>([first], 'POST', `/v1/queues/${queue}/receive`, body)).messages;
  };
  const receipts = (await receive('failing')).map(({ receipt }) => receipt);
  await request([first], 'POST', '/v1/queues/failing/nack', { receipts, dead: true });
  t.like(await receive('failed'), [{ body: 'x' }]);
});

test.serial('schedules, sends on ack and push work across the stores', async (t) => {
  const client = await connect(second.url, { timeoutMs: TEST_TIMEOUT_MS });
  t.teardown(() => client.close());
  const runs = await client.createQueue<string>('runs', { partitions: 2, stores: [2, 1] });
  const hooks = await client.createQueue<string>('hooks', { partitions: 2, stores: [1, 2] });
  const receiver = await startReceiver(t);
  await hooks.group('default').push({ url: receiver.url });
  const keys = [keyOfIndex(0), keyOfIndex(1)];
  for (const key of keys) await runs.schedule(key, { everyMs: 1_000, key, body: key });
  const worker = runs.work((message) => {
    for (const key of keys) message.sendOnAck(hooks, `${message.body} to ${key}`, { key });
  });
  const expected = new Set(keys.flatMap((from) => keys.map((to) => `"${from} to ${to}"`)));
  await assertEventually(t, () => new Set(receiver.requests.map(({ text }) => text)), expected);
  await worker.close();
  for (const queue of [runs, hooks]) await queue.delete();
});

test.serial('status, metrics, members, reconciliation and upgrades cover both stores', async (t) => {
  await assertEventually(t, () => healthAt(second), { status: 'healthy', reason: 'All 2 nodes are ready.' });
  const { nodes, warnings } = await request<ClusterJson>([second], 'GET', '/v1/cluster');
  t.like(nodes, [
    { store_id: 1, site: 'east' },
    { store_id: 2, site: null },
  ]);
  t.regex(String(warnings), /^Site east holds a majority of store 1/);
  const metrics = await metricsOf(second);
  t.regex(metrics, /^phxqueue_node_info\{store_id="2",site=""\} 1$/m);
  t.regex(metrics, /^phxqueue_store_master\{.*store_id="2".*\} 1$/m);
  const members = await request<Members>([first], 'GET', '/v1/cluster/members?store=2');
  t.like(members, { store: 2, members: [{ address: second.address }] });
  const reconcile = async (): Promise<unknown> => {
    const { verdict, nodes } = await request<ReconciliationJson>([first], 'GET', '/v1/cluster/reconcile');
    return [verdict, nodes.map(({ store_id }) => store_id)];
  };
  await assertEventually(t, reconcile, ['clean', [1, 2]]);
  const upgraded = await request<UpgradeJson>([second], 'POST', '/v1/cluster/upgrade', {});
  t.like(upgraded.stores, [{ outcome: 'unchanged' }, { outcome: 'unchanged' }]);
});

test.serial('a second address of a running node is refused', async (t) => {
  const address = first.address.replace('127.0.0.1', 'localhost');
  await t.throwsAsync(request([first], 'POST', '/v1/cluster/members', { address }), {
    code: 'conflict',
    message: /another address of the member/,
  });
});

test.serial('a change of members goes to the store that has the address', async (t) => {
  const rpc = new RpcClient();
  t.teardown(() => rpc.close());
  const { address } = await cluster.newNode();
  await request([first], 'POST', '/v1/cluster/members', { address, store: 2 });
  const removed = await request<Members>([first], 'DELETE', `/v1/cluster/members/${address}`);
  t.like(removed, { store: 2, version: 2 });
  const relayed = await askMember(rpc, first.address, {}, TEST_TIMEOUT_MS);
  t.like(relayed?.map?.member_lists, [{ version: 0 }, { version: 2 }], 'the node that relayed the change knows it');
  await t.throwsAsync(request([first], 'POST', '/v1/cluster/members', { address: second.address }), {
    code: 'conflict',
    message: /already a node of store 2/,
  });
  await t.throwsAsync(request([first], 'GET', '/v1/cluster/members?store=3'), { code: 'not_found' });
});

fullTest('a failed store stops only its own partitions, and an empty folder does not replace it', async (t) => {
  const orders = await Orders.create({ nodes: [first] }, 'kept', { stores: [1, 2] });
  await place(first, 'split', { partitions: 2, stores: [1, 2] });
  // A node that is listed but has never started holds no copy of the store.
  await request([first], 'POST', '/v1/cluster/members', { address: (await cluster.newNode()).address, store: 2 });
  await second.kill();
  const unaffected = await Orders.create({ nodes: [first] }, 'unaffected', { stores: [1] });
  t.deepEqual(await unaffected.drain(), unaffected.sent);
  await assertEventually(t, () => healthAt(first), { status: 'unavailable', reason: 'Store 2: No node answers.' });
  await until('the node is ready', async () => (await fetch(`${first.url}/readyz`)).ok);

  // More rounds than the SDK has requests in flight, each with a message for either store.
  const client = await connect(first.url, { timeoutMs: TEST_TIMEOUT_MS });
  t.teardown(() => client.close());
  const split = client.queue<number>('split');
  const rounds = [1, 2, 3, 4, 5, 6];
  const failures: Promise<unknown>[] = [];
  for (const round of rounds) {
    const sending = split.send(round, { key: keyOfIndex(1, round) });
    failures.push(t.throwsAsync(sending, { code: 'unavailable', message: /store 2 is down/ }));
    await split.send(round, { key: keyOfIndex(0) });
  }
  await Promise.all(failures);
  const received = await split.receive({ max: 100, perKey: 100 });
  t.deepEqual(
    received.map(({ body }) => body),
    rounds,
  );
  await Promise.all(received.map((message) => message.ack()));
  await until('the metrics show it', async () => /store_down\{store_id="2"\} 1/.test(await metricsOf(first)), 200);

  await rename(second.data, `${second.data}.kept`);
  await second.start().logged(/only node of store 2, but its data folder is empty/);
  await second.stop();
  t.deepEqual(await readdir(second.data), []);
  await rm(second.data, { recursive: true });
  await rename(`${second.data}.kept`, second.data);
  await second.start().ready();
  await orders.send();
  t.deepEqual(await orders.drain(), orders.sent);
  t.deepEqual(await split.receive(), [], 'no failed message was rerouted');
});

fullTest('a store is removed only without partitions, and its node then stops for good', async (t) => {
  await t.throwsAsync(request([second], 'DELETE', `${STORES}/2`), {
    code: 'conflict',
    message: /partitions of failing, kept, named, orders, split, weighted:/,
  });
  await t.throwsAsync(request([second], 'DELETE', `${STORES}/1`), { code: 'conflict', message: /holds the catalog/ });
  // The first node has this queue's entry in its cache, and does not see its deletion.
  await request([first], 'POST', '/v1/queues/named/messages', { messages: [{ body: 'old' }] });
  for (const queue of ['failing', 'kept', 'named', 'orders', 'split', 'weighted'])
    await request([second], 'DELETE', `/v1/queues/${queue}`);
  t.deepEqual(await place(second, 'named', { stores: [1] }), [1]);

  await cli(first, 'cluster', 'stores', 'remove', '2').succeeded();
  t.is(await second.exited(), 0);
  const sent = await request([first], 'POST', '/v1/queues/named/messages', { messages: [{ body: 'new' }] });
  t.like(sent, { results: [{ duplicate: false }] });
  await until('the status has one store', async () => {
    return (await request<ClusterJson>([first], 'GET', '/v1/cluster')).stores.length === 1;
  });
  t.is(await second.start().exited(), 2);
  t.regex(second.output.join('\n'), /store 2 was removed from the cluster/);
});

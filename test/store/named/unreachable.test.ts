/** Receives from a queue of which one partition is unreachable, and the count of workers. */
import test, { type ExecutionContext } from 'ava';
import { PhxError } from '../../../src/ts/errors.js';
import { decode } from '../../../src/ts/protocol/messages.js';
import { RpcClient } from '../../../src/ts/rpc/client/client.js';
import { Workers } from '../../../src/ts/store/delivery/workers.js';
import { QueueClient } from '../../../src/ts/store_client/queues/queue_client.js';
import { like } from '../../support/like.js';
import { STORE_ID, TOPIC_ID } from '../requests.js';
import { bodiesOf, connect, message, sendAll } from './fixture.js';
import { keyOfPartition, latch, numbered, shareStore } from './shared_store.js';

const store = shareStore();

/** A queue with two partitions, and a client whose Lease requests to the first fail once `fault.mode` is set. */
async function setUp(t: ExecutionContext) {
  const name = await store.newQueue({ partitions: 2 });
  const queue = await store.client.catalog.getQueue(name);
  const fault = { mode: '', hit: latch() };
  const network = new RpcClient();
  const client = new QueueClient({
    topology: () => ({
      topic_id: TOPIC_ID,
      stores: [{ store_id: STORE_ID, addrs: store.cluster.addresses, scale: 1 }],
    }),
    rpc: {
      async call(address, service, method, body, options) {
        const queue_id = method === 'Lease' ? decode('LeaseRequest', body).target?.queue_id : -1;
        if (fault.mode === '' || queue_id !== queue.partitions[0]?.queue_id) {
          return network.call(address, service, method, body, options);
        }
        fault.hit.open();
        if (fault.mode === 'hangs') return new Promise(() => undefined);
        throw new PhxError('RPC_CONNECT', 'connection refused');
      },
    },
  });
  t.teardown(async () => {
    await client.close();
    await network.close();
  });
  const send = (index: number, count: number) =>
    sendAll(
      store.client,
      name,
      ...numbered(count).map(() => message(`in ${index}`, { key: keyOfPartition(queue, index) })),
    );
  return { name, client, fault, send };
}

for (const mode of ['refuses connections', 'hangs']) {
  test(`a receive without a wait gets the messages of other partitions while one ${mode}`, async (t) => {
    const { name, client, fault, send } = await setUp(t);
    fault.mode = mode;
    await send(1, 1);
    // The first partition is chosen at random.
    for (let round = 0; round < 8; round += 1) {
      const received = await client.receive(name);
      t.deepEqual(bodiesOf(received), ['in 1']);
      await client.leases.release(name, [received[0]?.receipt ?? '']);
    }
  });
}

test('a receive that an unreachable partition holds up gets a message that arrives meanwhile', async (t) => {
  const { name, client, fault, send } = await setUp(t);
  fault.mode = 'hangs';
  const receiving = client.receive(name);
  await fault.hit.opened;
  await send(1, 1);
  t.deepEqual(bodiesOf(await receiving), ['in 1']);
});

test('a receive reports an unreachable partition if no other has messages', async (t) => {
  const { name, client, fault } = await setUp(t);
  await client.catalog.getQueue(name);
  fault.mode = 'refuses connections';
  await t.throwsAsync(client.receive(name, { timeout_ms: 300 }), { message: /refused|within|timed out/ });
});

test('a waiting receive leaves a partition that has reported messages and then refuses connections', async (t) => {
  const { name, client, fault, send } = await setUp(t);
  fault.mode = 'refuses connections';
  await send(0, 5);
  const receiving = client.receive(name, { wait_ms: 60_000 });
  await fault.hit.opened;
  await send(1, 1);
  t.deepEqual(bodiesOf(await receiving), ['in 1']);
});

test('workers are counted once across clients and partitions, also while they only wait', async (t) => {
  const name = await store.newQueue({ partitions: 3, groups: ['default', 'idle'] });
  const [one, other] = [connect(t, store.cluster), connect(t, store.cluster)];
  const abort = new AbortController();
  const wait = (client: QueueClient, worker: string, is_shared: boolean) =>
    t.throwsAsync(client.receive(name, { wait_ms: 60_000, signal: abort.signal, worker: { name: worker, is_shared } }));
  const waiting = [wait(one, 'a', false), wait(one, 'a', false), wait(other, 'a', false)];
  waiting.push(wait(other, 'host', true), wait(other, 'host', true));
  await one.receive(name, { worker: { name: 'b', is_shared: false } });
  await store.cluster.until('four workers count', async () => ((await store.countsOf(name))?.workers ?? 0) >= 4);
  like(t, (await one.admin.stats(name)).groups, [{ workers: 4 }, { workers: 0 }]);
  abort.abort();
  await Promise.all(waiting);
});

test('a store forgets a worker 30 s after its last report, and the oldest workers beyond its limit', (t) => {
  let now_ms = 0;
  const workers = new Workers({ monotonic_ms: () => now_ms });
  const group = { queue_uid: 1, queue_id: 2, group_id: 3 };
  workers.report(group, ['a', 'b']);
  now_ms = 20_000;
  workers.report(group, ['a']);
  t.is(workers.count(group), 2);
  now_ms = 30_000;
  t.is(workers.count(group), 1);
  for (let group_id = 10; group_id < 110; group_id += 1) workers.report({ ...group, group_id }, numbered(1_000));
  t.deepEqual([workers.count(group), workers.count({ ...group, group_id: 10 })], [0, 1_000]);
});

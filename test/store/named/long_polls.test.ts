/** The tests are serial, because they count the watches of the store. */
import test, { type ExecutionContext } from 'ava';
import { PROCESS_ENVIRONMENT } from '../../../src/ts/common/time/environment.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { QueueClient } from '../../../src/ts/store_client/queues/queue_client.js';
import { like } from '../../support/like.js';
import { STORE_ID, TOPIC_ID } from '../requests.js';
import { bodiesOf, connect, message, receiptsOf, sendAll, startQueues } from './fixture.js';
import { assertRefused, connectThrough, keyOfPartition, latch, numbered, shareStore } from './shared_store.js';

const store = shareStore();
const LONG = { wait_ms: 60_000 };

const untilWatches = (count: number, cluster = store.cluster, replica = 0) =>
  cluster.until(
    `${count} watches wait`,
    async () => (await cluster.metric(replica, 'phxqueue_store_watches')) === count,
  );

/** A client that fails the test if a wait ends by its timeout, which would hide a lost wake-up. */
function connectWorker(t: ExecutionContext, { addresses } = store.cluster): QueueClient {
  let has_timed_out = false;
  const after = (delay_ms: number, run: () => void) =>
    PROCESS_ENVIRONMENT.after(delay_ms, () => {
      has_timed_out ||= delay_ms > 30_000;
      run();
    });
  const client = new QueueClient({
    topology: () => ({ topic_id: TOPIC_ID, stores: [{ store_id: STORE_ID, addrs: addresses, scale: 100 }] }),
    environment: { ...PROCESS_ENVIRONMENT, after },
  });
  t.teardown(async () => {
    await client.close();
    if (has_timed_out) throw new Error('nothing woke a receive');
  });
  return client;
}

test.beforeEach(() => untilWatches(0));

test.serial('a send to any partition wakes a receive', async (t) => {
  const name = await store.newQueue({ partitions: 4 });
  const queue = await store.client.catalog.getQueue(name);
  const worker = connectWorker(t);
  for (const index of [3, 0, 2, 1]) {
    const waiting = worker.receive(name, LONG);
    await untilWatches(1);
    const [id] = await sendAll(store.client, name, message('a', { key: keyOfPartition(queue, index) }));
    like(t, await waiting, [{ id }]);
  }
});

test.serial('the end of a delay, a lease or a backoff, a release, and an ack of its key wake a receive', async (t) => {
  const { client } = store;
  const name = await store.newQueue({ partitions: 2 });
  const worker = connectWorker(t);
  let receipts: string[] = [];
  let deliveries = 0;
  const wakeBy = async (event: () => Promise<unknown>) => {
    const waiting = worker.receive(name, LONG);
    // After two deliveries from one partition, the receive subscribes there, and watches the other.
    await untilWatches(deliveries++ < 2 ? 1 : 2);
    await event();
    const received = await waiting;
    receipts = receiptsOf(received);
    return `${bodiesOf(received)} ${received[0]?.attempt}`;
  };
  t.is(await wakeBy(() => sendAll(client, name, message('a', { key: 'k', delay_ms: 30 }))), 'a 1');
  await sendAll(client, name, message('b', { key: 'k' }));
  t.deepEqual(await client.receive(name), []);
  t.is(await wakeBy(() => client.leases.extend(name, receipts, { lease_ms: 30 })), 'a 2');
  t.is(await wakeBy(() => client.leases.nack(name, receipts, { delay_ms: 30 })), 'a 3');
  t.is(await wakeBy(() => client.leases.release(name, receipts)), 'a 3');
  t.is(await wakeBy(() => client.leases.ack(name, receipts)), 'b 1');
});

test.serial('a backlog in one partition does not starve the others', async (t) => {
  const name = await store.newQueue({ partitions: 2 });
  const queue = await store.client.catalog.getQueue(name);
  const [busy, quiet] = [0, 1].map((index) => keyOfPartition(queue, index));
  const worker = connectWorker(t);
  await sendAll(store.client, name, ...numbered(3).map(() => message('busy', { key: busy })));
  const bodies: string[] = [];
  while (!bodies.includes('quiet') && bodies.length < 1_000) {
    const received = await worker.receive(name, LONG);
    bodies.push(...bodiesOf(received));
    // The release keeps the backlog from ever draining.
    await worker.leases.release(name, receiptsOf(received));
    if (bodies.length === 1) await sendAll(store.client, name, message('quiet', { key: quiet }));
  }
  t.is(bodies.at(-1), 'quiet');
});

test.serial("one client's receives share a watch, and the longest-waiting one is served first", async (t) => {
  const name = await store.newQueue({ partitions: 2 });
  const worker = connectWorker(t);
  await worker.catalog.getQueue(name);
  const waiting = numbered(5).map(() => worker.receive(name, LONG));
  for (const [at, receive] of waiting.entries()) {
    await untilWatches(1);
    await sendAll(store.client, name, message(String(at)));
    t.deepEqual(bodiesOf(await receive), [String(at)]);
  }
});

for (const partitions of [1, 2]) {
  test.serial(`the store serves the longest-waiting client of ${partitions} partitions first`, async (t) => {
    const name = await store.newQueue({ partitions });
    const waiting = [];
    for (const _ of numbered(3)) {
      waiting.push(connectWorker(t).receive(name, LONG));
      await untilWatches(waiting.length);
    }
    for (const [at, receive] of waiting.entries()) {
      await sendAll(store.client, name, message(String(at)));
      t.deepEqual(bodiesOf(await receive), [String(at)]);
    }
  });
}

test.serial('a client that gave up its receive does not keep a message from the next client', async (t) => {
  const name = await store.newQueue();
  const abort = new AbortController();
  const aborted = connect(t, store.cluster).receive(name, { signal: abort.signal, ...LONG });
  await untilWatches(1);
  const waiting = connectWorker(t).receive(name, LONG);
  await untilWatches(2);
  abort.abort();
  await t.throwsAsync(aborted, { code: 'ABORTED' });
  await sendAll(store.client, name, message('a'));
  like(t, await waiting, [{ attempt: 1 }]);
});

test.serial('deleting a group or a queue ends the receives that wait for it', async (t) => {
  const name = await store.newQueue({ partitions: 2, groups: ['default', 'other'] });
  const worker = connectWorker(t);
  const of_group = assertRefused(t, worker.receive(name, { group: 'other', ...LONG }), 'group_not_found');
  const of_queue = numbered(3).map(() => assertRefused(t, worker.receive(name, LONG), 'queue_not_found'));
  await untilWatches(2);
  await store.client.catalog.deleteGroup(name, 'other');
  await of_group;
  await store.client.catalog.deleteQueue(name);
  await Promise.all(of_queue);
});

test.serial('a closed client rejects its waiting and its new receives at once', async (t) => {
  const name = await store.newQueue();
  const worker = connectWorker(t);
  const waiting = t.throwsAsync(worker.receive(name, LONG), { code: 'CLOSED' });
  await untilWatches(1);
  await worker.close();
  await waiting;
  await t.throwsAsync(worker.receive(name, { wait_ms: 31_000 }), { code: 'CLOSED' });
});

for (const [partitions, long_poll] of [
  [1, 'Subscribe'],
  [2, 'Watch'],
] as const) {
  test.serial(`closing a client cancels its ${long_poll} on a network that the caller owns`, async (t) => {
    const name = await store.newQueue({ partitions });
    const ended = latch();
    let outcome: unknown;
    const worker = connectThrough(t, store.cluster, (method, forward) => {
      const reply = forward();
      const record = (result: unknown) => {
        outcome = result;
        ended.open();
      };
      if (method === long_poll) reply.then(record, record);
      return reply;
    });
    const waiting = t.throwsAsync(worker.receive(name, LONG), { code: 'CLOSED' });
    await untilWatches(1);
    await worker.close();
    await Promise.all([waiting, ended.opened]);
    like(t, outcome, { code: 'ABORTED' });
  });

  test.serial(`a receive that waits in a ${long_poll} through a failover is served by the new master`, async (t) => {
    const { cluster, client } = await startQueues(t, { replicas: 3, groups: 1 });
    await client.catalog.createQueue('jobs', { partitions });
    let master_port = 0;
    const sender = connectThrough(t, cluster, async (_method, forward, { port }) => {
      const reply = await forward();
      if (reply.result === RetCode.OK) master_port = port;
      return reply;
    });
    // The message becomes ready without any request to the new master, because its lease expires.
    await sendAll(sender, 'jobs', message('a'));
    const held = receiptsOf(await sender.receive('jobs'));
    const waiting = connectWorker(t, cluster).receive('jobs', LONG);
    const master = cluster.addresses.findIndex(({ port }) => port === master_port);
    for (const replica of partitions === 1 ? [master] : [0, 1, 2]) await untilWatches(1, cluster, replica);
    await sender.leases.extend('jobs', held, { lease_ms: 500 });
    await cluster.store(master).halt();
    like(t, await waiting, [{ attempt: 2 }]);
  });
}

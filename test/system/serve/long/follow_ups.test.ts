/** Acks with sends on real nodes: across stores and kills, and at the end of the memory budget. */

import test from 'ava';
import { addStore, startFirstNode } from '../../../../harness/serve_stores.js';
import { connect, type Message, type Queue } from '../../../../src/ts/client.js';
import { all, range } from '../../../sdk/client/fixture.js';
import { request } from '../../../serve/fixture.js';
import { like } from '../../../support/like.js';
import { startCluster } from '../../../support/processes.js';
import { TEST_TIMEOUT_MS, until } from '../../../support/waiting.js';

const POLL_MS = 100;
const BATCH = 1_000;

const acknowledgedOf = async (queue: Queue<number>): Promise<number> => (await queue.group().info()).acknowledged ?? 0;

test.serial('each ack sends once and in order to another store, while the node of each store is killed', async (t) => {
  t.timeout(3 * TEST_TIMEOUT_MS);
  const cluster = await startCluster(t, { nodes: 0 });
  const nodes = [await startFirstNode(cluster), ...(await addStore(cluster))];
  await request(nodes, 'PUT', '/v1/queues/orders', { stores: [2], partitions: 2, lease_ms: 2_000, max_attempts: 0 });
  await request(nodes, 'PUT', '/v1/queues/emails', { stores: [1], partitions: 2 });
  const client = await connect(cluster.urls, { timeoutMs: TEST_TIMEOUT_MS });
  t.teardown(() => client.close({ timeoutMs: 0 }));
  const [orders, emails] = [client.queue<number>('orders'), client.queue<number>('emails')];
  const [count, keys] = [600, 20];
  await orders.sendBatch(range(count).map((body) => ({ body, key: `k${body % keys}` })));
  let [calls, restarts] = [0, Promise.resolve()];
  const handler = (message: Message<number>): void => {
    message.sendOnAck(emails, message.body, { key: message.key });
    calls += 1;
    const node = nodes[[150, 350].indexOf(calls)];
    if (node !== undefined) restarts = restarts.then(() => node.kill()).then(() => node.start().ready());
  };
  orders.work(handler, { concurrency: keys, onError: () => undefined });
  await until('every order is acknowledged', async () => (await acknowledgedOf(orders)) === count, POLL_MS);
  await restarts;
  await until('no send waits', async () => (await orders.info()).waitingSends === 0, POLL_MS);
  const byKey = (bodies: number[]): number[] => bodies.toSorted((one, other) => (one % keys) - (other % keys));
  t.deepEqual(byKey((await all(emails.peek())).map(({ body }) => body)), byKey(range(count)));
});

test.serial('a queue that has used up its memory still drains by acks with sends', async (t) => {
  const { url } = await startCluster(t, { args: ['--memory', '128MiB'] });
  const client = await connect(url, { timeoutMs: TEST_TIMEOUT_MS });
  t.teardown(() => client.close({ timeoutMs: 0 }));
  const orders = await client.createQueue<number>('orders', { leaseMs: 600_000, dedupWindowMs: 3_600_000 });
  const emails = await client.createQueue<number>('emails');
  const fill = async (): Promise<void> => {
    for (const batch of range(500)) {
      await orders.sendBatch(
        range(BATCH).map((body) => ({ body, key: `${batch} ${body}`, dedupId: `${batch} ${body}` })),
      );
    }
  };
  await t.throwsAsync(fill(), { code: 'queue_full' });
  orders.work((message) => message.sendOnAck(emails, message.body), { concurrency: 200, onError: () => undefined });
  await until('the follow-up messages arrive', async () => ((await emails.info()).sent ?? 0) >= BATCH, POLL_MS);
  like(t, await orders.group().info(), { deadLettered: 0 });
});

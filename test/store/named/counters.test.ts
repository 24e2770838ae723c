/** The counters of named queues must never fall, because Prometheus would report the way back up as new events. */
import { rm } from 'node:fs/promises';
import test from 'ava';
import { Registry } from 'prom-client';
import { message, sendAll, startQueues } from './fixture.js';

const PARTITIONS = 4;
const MESSAGES = 24;

test('a replica exports the full count or none, while it catches up and while the queue is deleted', async (t) => {
  const { cluster, client } = await startQueues(t, { replicas: 3, groups: PARTITIONS });
  await client.catalog.createQueue('jobs', { partitions: PARTITIONS });
  for (let sent = 0; sent < MESSAGES; sent += 1)
    await sendAll(client, 'jobs', message('x'.repeat(200_000), { key: `k${sent}` }));
  await cluster.store(2).close();
  await rm(cluster.dataFolder(2), { recursive: true });
  const registry = new Registry();
  await cluster.startOne(2, { registry });
  const seen = new Set<number>();
  const scrape = async (): Promise<number | undefined> => {
    const value = (await registry.getSingleMetric('phxqueue_queue_sent_total')?.get())?.values[0]?.value;
    if (value !== undefined) seen.add(value);
    return value;
  };
  let is_done = false;
  t.teardown(() => {
    is_done = true;
  });
  const scrapeEachTurn = (): void => void (is_done || scrape().then(() => setImmediate(scrapeEachTurn)));
  scrapeEachTurn();
  await cluster.until('the replica has caught up', () => seen.has(MESSAGES));
  await client.catalog.deleteQueue('jobs');
  await cluster.until('the queue is gone', async () => (await scrape()) === undefined);
  t.deepEqual([...seen], [MESSAGES]);
});

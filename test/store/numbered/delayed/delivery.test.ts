/**
 * Checks that delayed items are delivered once, when due, despite failures, and that they do not block later items. The
 * tests use the SDK's producer and a real cluster in this process, read every item back, and run reconciliation.
 */
import test from 'ava';
import type { StoreCluster } from '../../store_fixture.js';
import { assertClean, consume, item, setUp } from './delivery_setup.js';

/** The number of delayed items on a replica. */
async function delayedCount(cluster: StoreCluster, replica: number): Promise<number> {
  const page = await fetch(`http://127.0.0.1:${cluster.store(replica).admin_port}/metrics`);
  return Number(/^phxqueue_store_delayed_items (\d+)$/m.exec(await page.text())?.[1]);
}

test.serial('delayed items survive restarts, checkpoints and failovers, and each is delivered once', async (t) => {
  const setup = await setUp(t);
  const { producer, cluster } = setup;
  const texts = Array.from({ length: 300 }, (_, i) => `item ${i}`);
  const begin_ms = Date.now() + 4_000;
  const enqueued = await producer.enqueueAll(
    texts.map((text, i) => item(text, { deliver_at: new Date(begin_ms + 20 * i) })),
  );
  t.deepEqual(
    enqueued.filter(({ error }) => error !== undefined),
    [],
  );
  // Write enough to trigger a checkpoint, so that the restart restores the delayed items from it.
  const padding = 'x'.repeat(1024 * 1024);
  for (let i = 0; i < 10; i += 1) await setup.caller.add(setup.queue_id === 0 ? 1 : 0, [padding]);
  await cluster.haltAll();
  await cluster.startAll();
  for (const replica of [0, 1, 2]) {
    // On a slow machine, all items may be due already, so `left` can be 0.
    const left = await delayedCount(cluster, replica);
    await cluster.until('some more are due', async () => left === 0 || (await delayedCount(cluster, replica)) < left);
    await cluster.store(replica).halt();
    await cluster.startOne(replica);
    await cluster.until('the replica is back', () => cluster.store(replica).ready().ok);
  }
  const received = await consume(setup, 1 + texts.length);
  t.deepEqual(received.slice(1), texts, 'in the order in which they were due');
  await cluster.until('no replica has delayed items', async () => {
    const left = await Promise.all([0, 1, 2].map((replica) => delayedCount(cluster, replica)));
    return left.every((items) => items === 0);
  });
  t.deepEqual((await setup.caller.getAll(setup.queue_id)).items, []);
  await assertClean(t, setup);
});

/** Repairs damage in the log of a store without peers. long/repair.test.ts has the cases with three replicas. */
import test from 'ava';
import { flip } from './bit_rot.js';
import { Caller } from './caller.js';
import { assertServes, find, isLarge, LARGE_ITEM, metric, ONE_BIT, start } from './repair_setup.js';

test.serial('a store without peers corrects a large entry, both at start-up and when a Get reads it', async (t) => {
  const cluster = await start(t, 'portable', 1);
  const caller = new Caller(t, cluster);
  const texts = [LARGE_ITEM, 'a', 'b', 'c'];
  for (const text of texts) await caller.add(0, [text]);
  await cluster.close();
  const { path, at } = await find(cluster, 0, isLarge);
  await flip(path, at + 100, ONE_BIT);
  await cluster.startAll();
  await flip(path, at + 200, ONE_BIT);
  await t.throwsAsync(caller.getAll(0), { message: 'Get: -10320' });
  await cluster.until(
    'both bit flips are corrected',
    async () => (await metric(cluster, 0, 'phxqueue_log_repairs_total{source="checksum"}')) === 2,
  );
  await assertServes(t, cluster, texts);
});

/**
 * Kills masters repeatedly while delayed items wait and become due. Afterwards each item must be in its queue exactly
 * once, and the stores' reconciliation, which compares appended with delivered items, must find no difference.
 */

import test from 'ava';
import { Producer } from '../../../../src/ts/producer/producer.js';
import { IS_SOAK } from '../../../support/tiers.js';
import { LONG_PRODUCER_TIMEOUTS, until } from '../../../support/waiting.js';
import { drainQueues } from '../drain_queues.js';
import { prepare, waitForReadyz } from '../fixture.js';
import { assertReconciled } from '../reconciliation.js';

const QUEUES = 4;
const KEYS = 40;
const KILLS = IS_SOAK ? 4 : 2;
const POLL_MS = 2;
const DELAY_MS_MAX = 3_000;

test.serial('each delayed item reaches its queue exactly once although masters are killed', async (t) => {
  // `ledger` compares the items acknowledged to the producer with the items that consumers received.
  const { cluster, ledger } = await prepare(t, { consumers: 0, queues: QUEUES, groups: 2 });
  await cluster.start();
  const { global_config_path } = cluster;
  const producer = await Producer.open({ global_config_path, ...LONG_PRODUCER_TIMEOUTS });
  t.teardown(() => producer.close());
  const sent: string[] = [];
  const enqueue = async (uin: number, delay_ms: number): Promise<void> => {
    const buffer = `${uin}:${sent.length}`;
    sent.push(buffer);
    await producer.enqueue({ pub_id: 1, handle_id: 1, uin, buffer, delay_ms });
  };
  // The producer retries an Add with an unknown outcome only after a reply has shown that the store deduplicates. Get
  // such a reply before the first kill.
  for (let uin = 1; uin <= KEYS; uin += 1) await enqueue(uin, 0);
  for (let kill = 0; kill < KILLS; kill += 1) {
    const killed = await cluster.master(kill % 2);
    const progress = { acknowledged: 0 };
    const running = Promise.all(
      Array.from({ length: KEYS }, async (_, i) => {
        for (let n = 0; n < 20; n += 1) {
          await enqueue(i + 1, 1 + ((sent.length * 7_919) % DELAY_MS_MAX));
          progress.acknowledged += 1;
        }
      }),
    );
    await until('a quarter of the items are acknowledged', () => progress.acknowledged >= KEYS * 5, POLL_MS);
    await cluster.stores[killed]?.kill();
    cluster.stores[killed]?.start();
    await running;
    t.true(await waitForReadyz(cluster, killed, /^ok/), 'the killed replica is ready again');
  }
  const found = await drainQueues(global_config_path, QUEUES, sent.length);
  t.is(found.length, sent.length);
  t.deepEqual([...found].sort(), [...sent].sort());
  await assertReconciled(t, { cluster, ledger }, 0);
  // Check this last: `assertReconciled` has waited until the followers have all items in their queues.
  for (const store of [0, 1, 2]) t.is(await cluster.metric(store, 'phxqueue_store_delayed_items'), 0);
});

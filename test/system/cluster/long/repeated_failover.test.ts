/** Kills the master repeatedly under load. */
import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import { IS_SOAK } from '../../../support/tiers.js';
import { deploy, SETTLE_WITHIN_MS } from '../fixture.js';
import { assertReconciled } from '../reconciliation.js';

const KILLS = IS_SOAK ? 15 : 2;
/** The least time between two kills. */
const INTERVAL_MS = IS_SOAK ? 5_000 : 0;
/** The number of items that must be consumed after each kill, to prove that the cluster serves. */
const ITEMS_PER_KILL = 200;

test.serial('no acknowledged item is lost when the master is killed repeatedly', async (t) => {
  t.timeout(KILLS * (INTERVAL_MS + SETTLE_WITHIN_MS));
  const deployment = await deploy(t);
  // `ledger` compares the items acknowledged to the producer with the items that consumers received.
  const { cluster, ledger, load } = deployment;
  const stop_load = new AbortController();
  const running = load.run(Number.MAX_SAFE_INTEGER, stop_load.signal);
  t.true(await ledger.reached(ITEMS_PER_KILL, SETTLE_WITHIN_MS));
  for (let kill = 0; kill < KILLS; kill += 1) {
    const interval = delay(INTERVAL_MS);
    const killed = await cluster.master();
    await cluster.stores[killed]?.kill();
    t.true(
      await ledger.reached(ledger.balance().consumed + ITEMS_PER_KILL, SETTLE_WITHIN_MS),
      `the cluster serves after kill ${kill}`,
    );
    cluster.stores[killed]?.start();
    await cluster.storeReady(killed);
    await interval;
  }
  stop_load.abort();
  await running;
  const { acknowledged, failed_tries, longest_gap_ms } = load.report();
  t.log(`${acknowledged} items, ${failed_tries} attempts failed, longest gap ${longest_gap_ms.toFixed(0)} ms`);
  await assertReconciled(t, deployment, acknowledged);
});

import test from 'ava';
import { LENIENT_PROPOSE_LIMITS } from '../../../support/topic_settings.js';
import { deploy, SETTLE_WITHIN_MS, waitForLeaders } from '../fixture.js';
import { assertReconciled } from '../reconciliation.js';

const GROUPS = 3;
const ITEMS_PER_RESTART = 500;
/** Long enough that no master's lease expires on a busy machine. Leadership then moves only by planned transfers. */
const LEASE_MS = 3_000;

test.serial('a rolling restart under load fails no enqueue, and loses or reorders no item', async (t) => {
  const topic = { ...LENIENT_PROPOSE_LIMITS, store_adjust_master_rate_time_interval_s: 1 };
  const deployment = await deploy(t, { groups: GROUPS, lease_ms: LEASE_MS, topic });
  // `ledger` compares the items acknowledged to the producer with the items that consumers received.
  const { cluster, ledger, load } = deployment;
  t.true(await waitForLeaders(cluster, GROUPS, (group) => group % 3), 'the preferred leaders lead');
  const stop_load = new AbortController();
  const running = load.run(Number.MAX_SAFE_INTEGER, stop_load.signal);
  for (const [store, server] of cluster.stores.entries()) {
    t.true(await ledger.reached(load.report().acknowledged + ITEMS_PER_RESTART, SETTLE_WITHIN_MS));
    await server.stop();
    t.false(server.running);
    server.start();
    await cluster.storeReady(store);
    t.true(
      await waitForLeaders(cluster, GROUPS, (group) => group % 3),
      `store ${store} regains the groups that prefer it`,
    );
  }
  t.true(await ledger.reached(load.report().acknowledged + ITEMS_PER_RESTART, SETTLE_WITHIN_MS));
  stop_load.abort();
  await running;
  const { acknowledged, failed_tries, last_failure, longest_gap_ms } = load.report();
  t.log(`${acknowledged} items, longest gap between acknowledgements: ${longest_gap_ms.toFixed(0)} ms`);
  t.is(failed_tries, 0, last_failure);
  await assertReconciled(t, deployment, acknowledged);
});

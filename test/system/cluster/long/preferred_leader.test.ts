import test from 'ava';
import { LENIENT_PROPOSE_LIMITS } from '../../../support/topic_settings.js';
import { assertBalanced, deploy, SETTLE_WITHIN_MS, waitForLeaders } from '../fixture.js';

const GROUPS = 6;
const ITEMS_BEFORE = 500;
/** Long enough that no master's lease expires on a busy machine. */
const LEASE_MS = 2_000;

test.serial(
  'a restarted replica regains the Paxos groups that prefer it, and no enqueue fails meanwhile',
  async (t) => {
    const topic = { ...LENIENT_PROPOSE_LIMITS, store_adjust_master_rate_time_interval_s: 1 };
    const options = { groups: GROUPS, lease_ms: LEASE_MS, topic };
    // `ledger` compares the items acknowledged to the producer with the items that consumers received.
    const { cluster, ledger, load } = await deploy(t, options);
    t.true(await waitForLeaders(cluster, GROUPS, (group) => group % 3), 'the preferred leaders lead');
    const stop_load = new AbortController();
    const running = load.run(Number.MAX_SAFE_INTEGER, stop_load.signal);
    t.true(await ledger.reached(ITEMS_BEFORE, SETTLE_WITHIN_MS));
    await cluster.stores[1]?.kill();
    t.true(await ledger.reached(2 * ITEMS_BEFORE, SETTLE_WITHIN_MS), 'the two remaining replicas serve');
    cluster.stores[1]?.start();
    await cluster.storeReady(1);
    // Adds that were in flight to the killed replica may have failed with an unknown outcome.
    const failed_before = load.report().failed_tries;
    t.true(await waitForLeaders(cluster, GROUPS, (group) => group % 3), 'the preferred leaders lead again');
    stop_load.abort();
    await running;
    const { acknowledged, failed_tries } = load.report();
    t.is(failed_tries, failed_before, 'no enqueue failed during the leadership transfers');
    await assertBalanced(t, ledger, acknowledged);
  },
);

test.serial('replicas in the preferred site lead all Paxos groups', async (t) => {
  const { cluster } = await deploy(t, {
    groups: GROUPS,
    consumers: 0,
    lease_ms: LEASE_MS,
    sites: ['north', 'south', 'south'],
    topic: { store_adjust_master_rate_time_interval_s: 1, store_preferred_site: 'south' },
  });
  t.true(await waitForLeaders(cluster, GROUPS, (group) => 1 + (group % 2)));
  await cluster.stores[2]?.kill();
  t.true(
    await waitForLeaders(cluster, GROUPS, () => 1),
    "the site's other replica takes over the groups of the killed one",
  );
});

import test from 'ava';
import { IS_SOAK } from '../../../support/tiers.js';
import { LENIENT_PROPOSE_LIMITS } from '../../../support/topic_settings.js';
import { assertBalanced, deploy, SETTLE_WITHIN_MS } from '../fixture.js';

const ITEMS = IS_SOAK ? 6_000 : 3_000;
/** Long enough that a lease expiry cannot be mistaken for a leadership transfer, even on a busy machine. */
const LEASE_MS = 20_000;

test.serial(
  'a master transfers leadership on shutdown, so no enqueue fails or waits for the lease to expire',
  async (t) => {
    // `ledger` compares the items acknowledged to the producer with the items that consumers received.
    const { cluster, ledger, load } = await deploy(t, { lease_ms: LEASE_MS, topic: LENIENT_PROPOSE_LIMITS });
    const stopped = await cluster.master();
    const running = load.run(ITEMS);
    t.true(await ledger.reached(ITEMS / 4, SETTLE_WITHIN_MS));
    await cluster.stores[stopped]?.stop();
    t.false(cluster.stores[stopped]?.running);
    await running;
    const { failed_tries, last_failure, longest_gap_ms } = load.report();
    t.log(`longest gap between acknowledgements: ${longest_gap_ms.toFixed(0)} ms`);
    t.is(failed_tries, 0, last_failure);
    t.true(longest_gap_ms < LEASE_MS / 2, `${longest_gap_ms} ms without an acknowledgement`);
    t.not(await cluster.master(), stopped);
    await assertBalanced(t, ledger, ITEMS);
  },
);

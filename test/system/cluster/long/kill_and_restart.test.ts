import test from 'ava';
import { IS_SOAK } from '../../../support/tiers.js';
import { NO_LEADER_BALANCING } from '../../../support/topic_settings.js';
import { deploy, SETTLE_WITHIN_MS } from '../fixture.js';
import { assertReconciled } from '../reconciliation.js';

const FOLLOWER_PHASE_ITEMS = 1_000;
const MASTER_PHASE_ITEMS = IS_SOAK ? 5_000 : 2_500;
/** Long enough that no master's lease expires on a busy machine. */
const LEASE_MS = 2_000;

test.serial('no item is lost when first a follower and then the master is killed and restarted', async (t) => {
  const deployment = await deploy(t, { lease_ms: LEASE_MS, topic: NO_LEADER_BALANCING });
  // `ledger` compares the items acknowledged to the producer with the items that consumers received.
  const { cluster, ledger, load } = deployment;
  const leader = await cluster.master();
  const follower = (leader + 1) % 3;
  const first = load.run(FOLLOWER_PHASE_ITEMS);
  t.true(await ledger.reached(FOLLOWER_PHASE_ITEMS / 4, SETTLE_WITHIN_MS));
  await cluster.stores[follower]?.kill();
  await first;
  t.is(await cluster.master(), leader, 'the loss of a follower causes no election');
  cluster.stores[follower]?.start();
  await cluster.storeReady(follower);

  const second = load.run(MASTER_PHASE_ITEMS);
  t.true(await ledger.reached(FOLLOWER_PHASE_ITEMS + MASTER_PHASE_ITEMS / 5, SETTLE_WITHIN_MS));
  await cluster.stores[leader]?.kill();
  t.true(
    await ledger.reached(FOLLOWER_PHASE_ITEMS + (MASTER_PHASE_ITEMS * 2) / 5, SETTLE_WITHIN_MS),
    'the two remaining replicas serve',
  );
  cluster.stores[leader]?.start();
  await cluster.storeReady(leader);
  await second;
  await assertReconciled(t, deployment, FOLLOWER_PHASE_ITEMS + MASTER_PHASE_ITEMS);
});

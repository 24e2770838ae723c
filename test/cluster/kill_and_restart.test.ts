import test from 'ava';
import { deploy, SETTLE_WITHIN_MS, STAYING_MASTERS } from './fixture.js';
import { assertReconciled } from './reconciled.js';

const ITEMS_OF_FOLLOWER = 1_000;
const ITEMS = 5_000;
/** So long that nobody loses a lease for want of a processor. */
const LEASE_MS = 2_000;

test.serial(
  'items survive that a store that follows, and then the leading one, is killed and started again',
  async (t) => {
    const deployment = await deploy(t, { lease_ms: LEASE_MS, topic: STAYING_MASTERS });
    const { cluster, ledger, load } = deployment;
    const leader = await cluster.master();
    const follower = (leader + 1) % 3;
    const first = load.run(ITEMS_OF_FOLLOWER);
    t.true(await ledger.reached(ITEMS_OF_FOLLOWER / 4, SETTLE_WITHIN_MS));
    await cluster.stores[follower]?.kill();
    await first;
    t.is(await cluster.master(), leader, 'the service does not pause for an election');
    cluster.stores[follower]?.start();
    await cluster.storeReady(follower);

    const second = load.run(ITEMS);
    t.true(await ledger.reached(ITEMS_OF_FOLLOWER + ITEMS / 5, SETTLE_WITHIN_MS));
    await cluster.stores[leader]?.kill();
    t.true(await ledger.reached(ITEMS_OF_FOLLOWER + (ITEMS * 2) / 5, SETTLE_WITHIN_MS), 'two stores serve');
    cluster.stores[leader]?.start();
    await cluster.storeReady(leader);
    await second;
    await assertReconciled(t, deployment, ITEMS_OF_FOLLOWER + ITEMS);
  },
);

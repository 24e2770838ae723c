import test from 'ava';
import { IS_SOAK } from '../../../support/tiers.js';
import { deploy, SETTLE_WITHIN_MS } from '../fixture.js';
import { assertReconciled } from '../reconciliation.js';

const ITEMS = IS_SOAK ? 3_000 : 2_000;
const ROUNDS = IS_SOAK ? 2 : 1;

test.serial('no acknowledged item is lost when all three replicas are killed at once', async (t) => {
  const deployment = await deploy(t);
  // `ledger` compares the items acknowledged to the producer with the items that consumers received.
  const { cluster, ledger, load } = deployment;
  const running = load.run(ITEMS);
  for (let round = 1; round <= ROUNDS; round += 1) {
    t.true(await ledger.reached((round * ITEMS) / 4, SETTLE_WITHIN_MS));
    await Promise.all(cluster.stores.map((store) => store.kill()));
    for (const store of cluster.stores) store.start();
    await cluster.ready();
  }
  await running;
  await assertReconciled(t, deployment, ITEMS);
});

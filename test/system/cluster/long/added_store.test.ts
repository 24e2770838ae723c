/** Adds a second store of three replicas to a topic while producers and consumers run. */

import test from 'ava';
import { DeliveryLedger } from '../../../../harness/delivery_ledger.js';
import { Producer } from '../../../../src/ts/producer/producer.js';
import { LONG_PRODUCER_TIMEOUTS } from '../../../support/waiting.js';
import { prepare, SETTLE_WITHIN_MS } from '../fixture.js';
import { assertReconciled } from '../reconciliation.js';

const REPLICAS = 3;
const FIRST_KEY = 1_000;
const KEYS = 500;
const ROUNDS_MAX = 200;

/** The first store serves only pub 1. The second serves both pubs and has the weight `scale`. */
function shapes(scale: number): { replicas: number; scale: number; pub_ids: number[] }[] {
  return [
    { replicas: REPLICAS, scale: 100, pub_ids: [1] },
    { replicas: REPLICAS, scale, pub_ids: [1, 2] },
  ];
}

test.serial('an added store receives its share of the items without a restart of any process', async (t) => {
  const options = { stores: 2 * REPLICAS, configured_stores: REPLICAS, queues: 4, shapes: shapes(0) };
  // `ledger` compares the items acknowledged to the producer with the items that consumers received.
  const { cluster, ledger, load } = await prepare(t, options);
  for (const store of cluster.stores.slice(0, REPLICAS)) store.start();
  cluster.consumers[0]?.start();
  await cluster.ready();
  await load.run(200);
  // `settled` waits until every acknowledged item has been consumed.
  t.true(await ledger.settled(SETTLE_WITHIN_MS));

  // The new store starts with weight 0, so that it receives no items before it is ready.
  await cluster.configureStores(2 * REPLICAS);
  for (const store of cluster.stores.slice(REPLICAS)) store.start();
  await cluster.ready();
  await load.run(200);
  t.true(await ledger.settled(SETTLE_WITHIN_MS));
  const producer = await Producer.open({ global_config_path: cluster.global_config_path, ...LONG_PRODUCER_TIMEOUTS });
  t.teardown(() => producer.close());
  const enqueueKeys = async (pub_id: number, first_key: number, keys: number): Promise<number[]> => {
    const all = Array.from({ length: keys }, async (_, index) => {
      const key = first_key + index;
      const buffer = Buffer.from(DeliveryLedger.payload(key, 1));
      const { store_id } = await producer.enqueue({ topic_id: 1000, pub_id, handle_id: 2, uin: BigInt(key), buffer });
      ledger.acknowledge(key);
      return store_id;
    });
    return Promise.all(all);
  };
  t.deepEqual(new Set(await enqueueKeys(1, FIRST_KEY, 10)), new Set([1]));

  await cluster.configureStores(2 * REPLICAS, shapes(300));
  let next_key = FIRST_KEY + 10;
  let reached = new Set<number>();
  for (let round = 0; round < ROUNDS_MAX && !reached.has(2); round += 1) {
    reached = new Set(await enqueueKeys(1, next_key, 10));
    next_key += 10;
    t.true(await ledger.settled(SETTLE_WITHIN_MS), 'the consumer serves the queues of all stores');
  }
  t.true(reached.has(2), 'the producer has read the new configuration');
  const stores = await enqueueKeys(1, next_key, KEYS);
  const share = stores.filter((store_id) => store_id === 2).length / KEYS;
  t.log(`${(100 * share).toFixed(0)} % of the keys go to the store with 75 % of the weight`);
  t.true(share > 0.6 && share < 0.9);
  t.deepEqual(
    new Set(await enqueueKeys(2, next_key + KEYS, 50)),
    new Set([2]),
    "a pub's items go only to the stores that serve it",
  );
  await assertReconciled(t, { cluster, ledger }, ledger.balance().acknowledged);
});

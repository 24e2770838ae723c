/** Which stores get the partitions of a new queue. */
import test from 'ava';
import { INITIAL_STORE_LIST, type StoreList } from '../../../../../src/ts/protocol/store_list.js';
import { placePartitions, storesForQueue } from '../../../../../src/ts/store/cluster/catalog/master/placement.js';
import { Catalog } from '../../../../../src/ts/store/cluster/catalog/state/state.js';
import { like } from '../../../../support/like.js';

/** The stores 1, 2 and so on, with these scales. */
const scaled = (...scales: number[]) => scales.map((scale, at) => ({ store_id: at + 1, scale }));

function listOf(...weights: number[]): StoreList {
  const stores = weights.map((weight, at) => ({ id: at + 1, state: 'active' as const, weight, preferred_site: '' }));
  return { ...INITIAL_STORE_LIST, version: 1, last_id: weights.length, stores };
}

/** Each store's weight, whether it is running (1) or down (0), and the stores that get partitions. */
const CHOICES: Record<string, [weights: number[], running: number[], chosen: number[]]> = {
  'a store with the weight 0 gets no partition': [[0, 100], [1, 1], [2]],
  'a store that is down gets no partition': [[100, 100], [1, 0], [1]],
  'a store that is down gets partitions if no running store has a weight': [[0, 100], [1, 0], [2]],
};

for (const [rule, [weights, running, chosen]] of Object.entries(CHOICES)) {
  test(rule, (t) => {
    const stores = storesForQueue(listOf(...weights), scaled(...running), []);
    t.deepEqual(
      stores.map(({ store_id }) => store_id),
      chosen,
    );
  });
}

test('a queue must name its stores if all have the weight 0', (t) => {
  t.throws(() => storesForQueue(listOf(0, 0), scaled(1, 1), []), { message: /every store has the weight 0/ });
  t.deepEqual(storesForQueue(listOf(0, 0), scaled(1, 1), [2]), [{ store_id: 2, scale: 1 }]);
});

test('a queue cannot name a store that the cluster lacks', (t) => {
  t.throws(() => storesForQueue(listOf(100), scaled(1), [2]), { message: /no active store 2, only 1$/ });
});

test('stores from the files get equal shares if none has a scale', (t) => {
  const stores = storesForQueue(INITIAL_STORE_LIST, scaled(0, 0), []);
  t.deepEqual(
    placePartitions(new Catalog(), stores, 4).map(({ store_id }) => store_id),
    [1, 1, 2, 2],
  );
});

test('a queue is refused if there is no store', (t) => {
  like(
    t,
    t.throws(() => placePartitions(new Catalog(), [], 1)),
    { reason: 'too_many_partitions' },
  );
});

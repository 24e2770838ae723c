/** When the catalog compares itself with the stores after a restore, and which queues it then lists. */
import test, { type ExecutionContext } from 'ava';
import type { Init, PartitionsResponse, QueueEntry } from '../../../../../src/ts/protocol/messages.js';
import { QueueError } from '../../../../../src/ts/protocol/queues/errors.js';
import { FIRST_PARTITION_NUMBER } from '../../../../../src/ts/protocol/queues/limits.js';
import { INITIAL_STORE_LIST, type ListedStore } from '../../../../../src/ts/protocol/store_list.js';
import { encodeCatalogCommand } from '../../../../../src/ts/store/cluster/catalog/state/feature.js';
import { encodeStoreListCommand } from '../../../../../src/ts/store/cluster/catalog/state/store_list.js';
import { startVirtual } from '../../../../support/virtual_store.js';
import { depose, recordCalls, SWEEP_MS, warningsOf } from './fixture.js';

type Listing = Init<PartitionsResponse>;

const OUTAGE = new QueueError('wrong_store', 'the store is misconfigured');

/** Store 1 holds the catalog. Store 2 has `paxos_groups`. */
function startStores(t: ExecutionContext, paxos_groups = 1) {
  const { cluster, clock, store, run } = startVirtual(t);
  const other = cluster.addStore(2, 100, paxos_groups);
  const removed_stores: number[] = [];
  cluster.serve_topology = { catalog_store: 1, removed_stores };
  const client = cluster.connect();
  const catalog = () => store.machine.features(0).catalog;
  let restores = 0;
  return {
    cluster,
    clock,
    store,
    other,
    client,
    run,
    catalog,
    removed_stores,
    reconciler: () => store.queues.reconciler,
    sweep: () => clock.advance(SWEEP_MS + 100),
    names: () => Array.from(catalog().entries(), ({ name }) => name).sort(),
    create: async (name: string, store_id = 1) =>
      (await run(client.catalog.createQueue(name, { stores: [store_id] }))).queue,
    /** Notes in the store list that one store has been restored. */
    async noteRestore(restored: number) {
      restores += 1;
      const stores = [1, 2].map((id): ListedStore => {
        const listed = { id, state: 'active', weight: 100, preferred_site: '' } as const;
        return id === restored ? { ...listed, generation: String(restores) } : listed;
      });
      const list = { ...INITIAL_STORE_LIST, version: restores, last_id: 2, stores };
      await run(store.log.propose(0, encodeStoreListCommand({ based_on: catalog().version, restored_store: 0, list })));
    },
    /** Replaces the answer of store 2. */
    answerWith(list: () => Listing | Promise<Listing>) {
      Object.assign(other.queues.handlers, { ListPartitions: list });
    },
  };
}

/** A listing with one partition of each entry. */
function listingOf(...entries: QueueEntry[]): Listing {
  const partitions = entries.map((queue, index) => ({
    queue_id: FIRST_PARTITION_NUMBER + index,
    config: { queue, index },
  }));
  return { paxos_groups: 1, partitions };
}

function failWith(error: Error) {
  return (): never => {
    throw error;
  };
}

test('the catalog asks each Paxos group of each store once after a restore, and then is done', async (t) => {
  const { cluster, reconciler, create, noteRestore, sweep } = startStores(t, 2);
  await create('jobs');
  const calls = recordCalls(cluster);
  await noteRestore(2);
  t.false(reconciler().is_done);
  for (const _sweep of [1, 2, 3]) await sweep();
  t.deepEqual(Array.from(calls('ListPartitions'), ({ store_id }) => store_id).sort(), [1, 2, 2]);
  t.true(reconciler().is_done);
});

test('a catalog without queues is compared too, because the stores may have some', async (t) => {
  const { reconciler, noteRestore } = startStores(t);
  await noteRestore(1);
  t.false(reconciler().is_done);
});

test('a restored store that does not hold the catalog has nothing to reconcile', async (t) => {
  const { other, create } = startStores(t);
  await create('jobs');
  other.backUp()();
  t.true(other.queues.reconciler.is_done);
});

test('a follower reports no problem, because only the master compares', async (t) => {
  const { store, reconciler, noteRestore } = startStores(t);
  await noteRestore(2);
  depose(store);
  t.is(reconciler().problem(), '');
});

test('the status names the cause of a failed comparison until one succeeds', async (t) => {
  const { reconciler, noteRestore, answerWith, sweep } = startStores(t);
  const pending = 'The catalog has not been reconciled with the stores since a restore';
  await noteRestore(2);
  t.is(reconciler().problem(), `${pending}.`);
  answerWith(failWith(OUTAGE));
  await sweep();
  t.is(reconciler().problem(), `${pending}: ${OUTAGE.message}.`);
  answerWith(() => listingOf());
  await sweep();
  t.is(reconciler().problem(), '');
  await noteRestore(2);
  t.is(reconciler().problem(), `${pending}.`);
});

const UNKNOWN_STORES: Record<string, [answer: () => Listing, removed: number[], is_restored: boolean]> = {
  'stays unconfirmed while a store fails to answer': [failWith(OUTAGE), [], true],
  'stays unconfirmed while a store knows a further one': [() => ({ known_stores: [1, 2, 3] }), [], true],
  'does not wait for a removed store that another one still knows': [() => ({ known_stores: [1, 2, 3] }), [3], false],
};

for (const [behaviour, [answer, removed, is_restored]] of Object.entries(UNKNOWN_STORES)) {
  test(`a restored catalog ${behaviour}`, async (t) => {
    const { store, catalog, removed_stores, create, answerWith, sweep } = startStores(t);
    await create('jobs');
    removed_stores.push(...removed);
    answerWith(answer);
    store.backUp()();
    await sweep();
    t.is(catalog().moves.is_restored, is_restored);
  });
}

test("an operator's confirmation does nothing unless the catalog has been restored", async (t) => {
  const { store, run, reconciler, create } = startStores(t);
  await create('jobs');
  await run(reconciler().confirm());
  t.deepEqual(warningsOf(store), []);
});

test('a deleted queue that a restored store brings back gets another name', async (t) => {
  const { other, client, run, names, create, noteRestore, sweep } = startStores(t);
  const { queue_uid } = await create('orders', 2);
  const restore = other.backUp();
  await run(client.catalog.deleteQueue('orders'));
  restore();
  await noteRestore(2);
  await sweep();
  t.deepEqual(names(), [`orders.recovered-${queue_uid}`]);
});

test('a queue that is created and deleted during the comparison is not brought back', async (t) => {
  const { client, names, create, noteRestore, answerWith, sweep, reconciler } = startStores(t);
  await create('jobs');
  answerWith(async () => {
    const { queue } = await client.catalog.createQueue('brief', { stores: [2] });
    await client.catalog.deleteQueue('brief');
    return listingOf(queue);
  });
  await noteRestore(1);
  await sweep();
  t.true(reconciler().is_done);
  t.deepEqual(names(), ['jobs']);
});

test('a queue that an earlier master lists during the comparison is not listed twice', async (t) => {
  const { store, client, run, catalog, names, create, noteRestore, answerWith, sweep } = startStores(t);
  const queue = await create('orders');
  await run(client.catalog.deleteQueue('orders'));
  answerWith(async () => {
    await store.log.propose(0, encodeCatalogCommand({ based_on: catalog().version, queue }));
    return listingOf(queue);
  });
  await noteRestore(2);
  await sweep();
  t.deepEqual(names(), ['orders']);
});

/** How the entry of a store's queue differs from the catalog's newest values, and whether the catalog lists it. */
const LOST_QUEUES: Record<string, [differences: { cluster_id: number; version: number }, is_listed: boolean]> = {
  'with an id that it has not issued yet': [{ cluster_id: 0, version: 0 }, true],
  'of another cluster': [{ cluster_id: 1, version: 0 }, false],
  'with a version above its own': [{ cluster_id: 0, version: 1 }, false],
};

for (const [kind, [differences, is_listed]] of Object.entries(LOST_QUEUES)) {
  test(`a restored catalog ${is_listed ? 'lists' : 'reports and does not list'} a queue ${kind}`, async (t) => {
    const { catalog, reconciler, names, create, noteRestore, answerWith, sweep } = startStores(t);
    const jobs = await create('jobs');
    await noteRestore(1);
    const lost = {
      ...jobs,
      name: 'lost',
      queue_uid: jobs.queue_uid + 1,
      cluster_id: jobs.cluster_id + differences.cluster_id,
      version: catalog().version + differences.version,
    };
    answerWith(() => listingOf(lost));
    await sweep();
    t.is(names().includes('lost'), is_listed);
    t.regex(reconciler().problem(), is_listed ? /^$/ : /queue "lost" belongs to another catalog/);
  });
}

/** The entries that a restored catalog gets for the queues that it lacks, and for those that have moved or are gone. */
import test from 'ava';
import { complete } from '../../../../src/ts/protocol/complete.js';
import type { Init, PartitionsResponse, QueueEntry } from '../../../../src/ts/protocol/messages.js';
import { EntryState } from '../../../../src/ts/protocol/queues/methods.js';
import { placementAt, withPlacement } from '../../../../src/ts/protocol/queues/placement.js';
import { DEFAULT_SETTINGS } from '../../../../src/ts/protocol/queues/settings.js';
import { blankEntry, Directory } from '../../../../src/ts/store/cluster/catalog/master/directory.js';
import { Inventory } from '../../../../src/ts/store/cluster/catalog/master/reconciliation.js';
import { Catalog } from '../../../../src/ts/store/cluster/catalog/state/state.js';
import { like } from '../../../support/like.js';

function entry(name: string, queue_uid: number, dead_letter_queue = ''): QueueEntry {
  const settings = { ...DEFAULT_SETTINGS, partitions: 1, dead_letter_queue };
  return { ...blankEntry(name), queue_uid, settings, partitions: [{ store_id: 2, queue_id: queue_uid }] };
}

function directoryOf(...entries: QueueEntry[]): Directory {
  const catalog = new Catalog();
  for (const queue of entries)
    catalog.apply({ based_on: catalog.version, queue, remove: false, key_change: undefined });
  return new Directory(catalog, []);
}

function inventoryOf(...entries: QueueEntry[]): Inventory {
  const inventory = new Inventory();
  const partitions = entries.map((queue) => ({ queue_id: queue.queue_uid, config: { queue, index: 0 } }));
  inventory.add(2, [{ paxos_groups: 1, partitions, closed_uids: [], placements: [], known_stores: [] }]);
  return inventory;
}

test('a queue keeps a dead_letter_queue that the catalog lacks too, if that gets its own name back', (t) => {
  const [orders, failed] = [entry('orders', 1, 'failed'), entry('failed', 2)];
  const targetOf = (inventory: Inventory, is_catalog_older: boolean) =>
    inventory.adopt(directoryOf(), 'orders', orders, is_catalog_older).settings?.dead_letter_queue;
  t.is(targetOf(inventoryOf(orders, failed), true), 'failed');
  t.is(targetOf(inventoryOf(orders, failed), false), '');
  t.is(targetOf(inventoryOf(orders), true), '');
});

test('a queue loses a dead_letter_queue that would close a cycle', (t) => {
  const [orders, directory] = [entry('orders', 3, 'failed'), directoryOf(entry('failed', 2, 'orders'))];
  t.is(inventoryOf(orders).adopt(directory, 'orders', orders, true).settings?.dead_letter_queue, '');
});

test('a recovered queue does not replace a queue that has its new name', (t) => {
  const [orders, directory] = [entry('orders', 1), directoryOf(entry('orders.recovered-1', 2))];
  t.is(inventoryOf(orders).nameFor(directory, orders, false), 'orders.recovered-1-2');
});

test('a lost partition does not get the number of one that survived', (t) => {
  const base = entry('orders', 1);
  const queue = { ...base, settings: { ...DEFAULT_SETTINGS, partitions: 2 } };
  const inventory = new Inventory();
  const partitions = [{ queue_id: 2, config: { queue, index: 0 } }];
  inventory.add(2, [{ paxos_groups: 1, partitions, closed_uids: [], placements: [], known_stores: [] }]);
  const numbers = inventory.adopt(directoryOf(), 'orders', queue, true).partitions.map(({ queue_id }) => queue_id);
  t.deepEqual(numbers, [2, 3]);
});

test('the partitions of a pub are not adopted, because the files define it', (t) => {
  t.is(inventoryOf({ ...entry('pub-1', 1), pub_id: 1 }).stored.size, 0);
});

const ORDERS = entry('orders', 1);
const ORDERS_DELETED = { closed_uids: [ORDERS.queue_uid] };
const inStore = (store_id: number, epoch: number) => placementAt({ store_id, queue_id: 7 }, 0, epoch);

/** The inventory after these answers of the Paxos groups of store 2. */
function afterAnswers(...answers: Init<PartitionsResponse>[]): Inventory {
  const inventory = new Inventory();
  inventory.add(
    2,
    answers.map((answer) => complete('PartitionsResponse', answer)),
  );
  return inventory;
}

test('a queue follows the first placement with the highest epoch', (t) => {
  const placements = [inStore(3, 5), undefined, inStore(4, 6), inStore(5, 6), inStore(6, 4)];
  const inventory = afterAnswers({ placements: placements.map((placement) => ({ queue_uid: 1, placement })) });
  like(t, inventory.follow(ORDERS), { state: EntryState.UPDATING, partitions: [{ store_id: 4 }] });
});

test('a queue that already has the newest placement stays as it is', (t) => {
  const moved = withPlacement(ORDERS, inStore(3, 5));
  t.is(afterAnswers({ placements: [{ queue_uid: 1, placement: inStore(3, 5) }] }).follow(moved), moved);
});

test('a copy is outdated only if its partition has moved to another address', (t) => {
  const outdated = (listed: QueueEntry) => inventoryOf(ORDERS).outdated(listed).length;
  t.is(outdated(withPlacement(ORDERS, inStore(3, 5))), 1);
  t.is(outdated(withPlacement(ORDERS, placementAt({ store_id: 2, queue_id: 1 }, 0, 5))), 0);
  t.is(outdated(withPlacement(ORDERS, inStore(3, 0))), 0);
});

const NOT_REVIVED: Record<string, [listed: QueueEntry, answer: Init<PartitionsResponse>]> = {
  'a queue that no store has deleted': [ORDERS, {}],
  'a queue that the catalog is deleting too': [{ ...ORDERS, state: EntryState.DELETING }, ORDERS_DELETED],
  'a pub': [{ ...ORDERS, pub_id: 1 }, ORDERS_DELETED],
};

for (const [kind, [listed, answer]] of Object.entries(NOT_REVIVED)) {
  test(`${kind} gets no empty partitions`, (t) => {
    t.is(afterAnswers(answer).revive(listed), listed);
  });
}

test('a queue whose partitions have all been deleted starts again with a new id', (t) => {
  like(t, afterAnswers(ORDERS_DELETED).revive(ORDERS), { queue_uid: 0, state: EntryState.UPDATING });
});

test('deleted partitions get numbers of their own, in a Paxos group that has not deleted the queue', (t) => {
  const partitions = [10, 11, 12].map((queue_id) => ({ store_id: 2, queue_id }));
  const revived = afterAnswers(ORDERS_DELETED, {}).revive({ ...ORDERS, partitions });
  t.deepEqual(
    revived.partitions.map(({ queue_id }) => queue_id),
    [13, 11, 15],
  );
});

test('a recovered queue takes its name back from a queue that the stores have deleted', (t) => {
  t.is(afterAnswers(ORDERS_DELETED).nameFor(directoryOf(ORDERS), entry('orders', 2), true), 'orders');
});

test('a recovered queue does not take the name of a pub, even if that has no queues', (t) => {
  const directory = new Directory(new Catalog(), [
    { pub_id: 1, name: 'orders', consumer_group_ids: [], partitions: [] },
  ]);
  t.is(inventoryOf(ORDERS).nameFor(directory, ORDERS, true), 'orders.recovered-1');
});

test('a queue keeps a dead_letter_queue that the catalog lists', (t) => {
  const [orders, directory] = [entry('orders', 1, 'failed'), directoryOf(entry('failed', 2))];
  t.is(inventoryOf(orders).adopt(directory, 'orders', orders, false).settings?.dead_letter_queue, 'failed');
});

/** The entries that a restored catalog gets for the queues that it lacks. */
import test from 'ava';
import type { QueueEntry } from '../../../../src/ts/protocol/messages.js';
import { DEFAULT_SETTINGS } from '../../../../src/ts/protocol/queues/settings.js';
import { blankEntry, Directory } from '../../../../src/ts/store/named/master/catalog/directory.js';
import { Holdings } from '../../../../src/ts/store/named/master/catalog/reconciliation.js';
import { Catalog } from '../../../../src/ts/store/named/replicated/catalog/state.js';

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

function holdingsOf(...entries: QueueEntry[]): Holdings {
  const holdings = new Holdings();
  const partitions = entries.map((queue) => ({ queue_id: queue.queue_uid, config: { queue, index: 0 } }));
  holdings.add(2, [{ paxos_groups: 1, partitions, closed_uids: [], placements: [], known_stores: [] }]);
  return holdings;
}

test('a queue keeps a dead_letter_queue that the catalog lacks too, if that gets its own name back', (t) => {
  const [orders, failed] = [entry('orders', 1, 'failed'), entry('failed', 2)];
  const targetOf = (holdings: Holdings, is_catalog_older: boolean) =>
    holdings.adopt(directoryOf(), 'orders', orders, is_catalog_older).settings?.dead_letter_queue;
  t.is(targetOf(holdingsOf(orders, failed), true), 'failed');
  t.is(targetOf(holdingsOf(orders, failed), false), '');
  t.is(targetOf(holdingsOf(orders), true), '');
});

test('a queue loses a dead_letter_queue that would close a cycle', (t) => {
  const [orders, directory] = [entry('orders', 3, 'failed'), directoryOf(entry('failed', 2, 'orders'))];
  t.is(holdingsOf(orders).adopt(directory, 'orders', orders, true).settings?.dead_letter_queue, '');
});

test('a recovered queue does not replace a queue that has its new name', (t) => {
  const [orders, directory] = [entry('orders', 1), directoryOf(entry('orders.recovered-1', 2))];
  t.is(holdingsOf(orders).nameFor(directory, orders, false), 'orders.recovered-1-2');
});

test('a lost partition does not get the number of one that survived', (t) => {
  const base = entry('orders', 1);
  const queue = { ...base, settings: { ...DEFAULT_SETTINGS, partitions: 2 } };
  const holdings = new Holdings();
  const partitions = [{ queue_id: 2, config: { queue, index: 0 } }];
  holdings.add(2, [{ paxos_groups: 1, partitions, closed_uids: [], placements: [], known_stores: [] }]);
  const numbers = holdings.adopt(directoryOf(), 'orders', queue, true).partitions.map(({ queue_id }) => queue_id);
  t.deepEqual(numbers, [2, 3]);
});

test('the partitions of a pub are not adopted, because the files define it', (t) => {
  t.is(holdingsOf({ ...entry('pub-1', 1), pub_id: 1 }).held.size, 0);
});

/** The replicated catalog. The fixture also applies each command to a replica that is restored from its snapshot. */
import test from 'ava';
import type { Init, QueueEntry } from '../../../../src/ts/protocol/messages.js';
import { FIRST_PARTITION_NUMBER } from '../../../../src/ts/protocol/queues/limits.js';
import { EntryState } from '../../../../src/ts/protocol/queues/methods.js';
import { encodeCatalogCommand } from '../../../../src/ts/store/named/replicated/catalog/feature.js';
import { Catalog } from '../../../../src/ts/store/named/replicated/catalog/state.js';
import { Replica, restoreFrom, snapshotOf } from '../replicated/leases/fixture.js';

function entry(name: string, queue_uid: number, ...numbers: number[]): Init<QueueEntry> {
  const partitions = numbers.map((number) => ({ store_id: 1, queue_id: FIRST_PARTITION_NUMBER + number }));
  return { name, queue_uid, cluster_id: 2 ** 48, partitions };
}

function write(replica: Replica, queue: Init<QueueEntry>, remove = false): unknown {
  const based_on = replica.machine.features(0).catalog.version;
  return replica.apply(encodeCatalogCommand({ based_on, queue, remove }));
}

/** The catalog as a replica sees it after a restart. */
function restored({ machine }: Replica): Catalog {
  return restoreFrom(snapshotOf(machine)).features(0).catalog;
}

test('stores, replaces and removes entries, and counts their partitions', (t) => {
  const replica = new Replica();
  write(replica, entry('a', 1, 0, 1));
  write(replica, entry('b', 2, 2));
  write(replica, { ...entry('a', 1, 0, 1), last_group_id: 4 });
  t.like(replica.machine.features(0).catalog, { count: 2, partition_count: 3, version: 3, cluster_id: 2 ** 48 });
  write(replica, entry('b', 2, 2), true);
  for (const catalog of [replica.machine.features(0).catalog, restored(replica)]) {
    t.like(catalog, { count: 1, partition_count: 2, version: 4 });
    t.deepEqual([catalog.get('a')?.last_group_id, catalog.get('b')], [4, undefined]);
  }
});

test('ignores a command that is based on another version, such as a repeated one', (t) => {
  const replica = new Replica();
  const create = (based_on: number) => replica.apply(encodeCatalogCommand({ based_on, queue: entry('a', 1, 0) }));
  t.true(create(0));
  write(replica, entry('a', 1, 0), true);
  const before = snapshotOf(replica.machine);
  t.deepEqual([create(0), create(3), replica.apply(encodeCatalogCommand({ based_on: 2 }))], [false, false, false]);
  t.deepEqual(snapshotOf(replica.machine), before);
});

test('remembers the ids and partition numbers of deleted queues, so that they are never reused', (t) => {
  const replica = new Replica();
  write(replica, entry('a', 1, 0));
  write(replica, entry('b', 2, 1, 2));
  write(replica, entry('b', 2, 1, 2), true);
  write(replica, entry('a', 1, 0), true);
  const catalog = restored(replica);
  t.like(catalog, { count: 0, last_queue_uid: 2, cluster_id: 2 ** 48 });
  t.deepEqual([...catalog.last_partitions], [[1, FIRST_PARTITION_NUMBER + 2]]);
});

test('does not take the queues of a pub for partition numbers', (t) => {
  const replica = new Replica();
  write(replica, { ...entry('pub-1', 1), pub_id: 1, partitions: [{ store_id: 2, queue_id: 5 }] });
  t.deepEqual([restored(replica).last_partitions.size, restored(replica).partition_count], [0, 1]);
});

test('lists the unfinished changes for the next master', (t) => {
  const replica = new Replica();
  const states = [EntryState.CREATING, EntryState.UPDATING, EntryState.DELETING, EntryState.READY];
  for (const [index, state] of states.entries()) write(replica, { ...entry(`q${index}`, index + 1), state });
  t.deepEqual([...restored(replica).pending], ['q0', 'q1', 'q2']);
  write(replica, entry('q0', 1));
  write(replica, entry('q2', 3), true);
  t.deepEqual([...replica.machine.features(0).catalog.pending], ['q1']);
});

test('writes no section before its first change', (t) => {
  const replica = new Replica();
  const empty = snapshotOf(replica.machine);
  replica.apply(encodeCatalogCommand({ based_on: 5, queue: entry('a', 1) }));
  t.deepEqual(snapshotOf(replica.machine), empty);
  t.false(empty.includes('catalog') || empty.includes('partitions'));
});

test('rejects a truncated or extended section', (t) => {
  const replica = new Replica();
  write(replica, entry('a', 1, 0));
  const section = Buffer.concat(restored(replica).encode());
  for (let length = 0; length < section.length; length += 1) {
    t.throws(() => Catalog.decode(section.subarray(0, length)), { code: 'LOG_CORRUPT' });
  }
  t.throws(() => Catalog.decode(Buffer.concat([section, Buffer.of(0)])), { code: 'LOG_CORRUPT' });
});

/** The replicated catalog. The fixture also applies each command to a replica that is restored from its snapshot. */
import test from 'ava';
import type { Init, MovesChange, QueueEntry } from '../../../../src/ts/protocol/messages.js';
import { FIRST_PARTITION_NUMBER } from '../../../../src/ts/protocol/queues/limits.js';
import { EntryState } from '../../../../src/ts/protocol/queues/methods.js';
import { INITIAL_STORE_LIST } from '../../../../src/ts/protocol/store_list.js';
import { CATALOG_FEATURE, encodeCatalogCommand } from '../../../../src/ts/store/cluster/catalog/state/feature.js';
import { Catalog } from '../../../../src/ts/store/cluster/catalog/state/state.js';
import { encodeStoreListCommand } from '../../../../src/ts/store/cluster/catalog/state/store_list.js';
import { like } from '../../../support/like.js';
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
  like(t, replica.machine.features(0).catalog, { count: 2, partition_count: 3, version: 3, cluster_id: 2 ** 48 });
  write(replica, entry('b', 2, 2), true);
  for (const catalog of [replica.machine.features(0).catalog, restored(replica)]) {
    like(t, catalog, { count: 1, partition_count: 2, version: 4 });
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
  like(t, catalog, { count: 0, last_queue_uid: 2, cluster_id: 2 ** 48 });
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

test('a command without a body is invalid', (t) => {
  const [header = new Uint8Array()] = encodeCatalogCommand({});
  t.is(CATALOG_FEATURE.commands[0]?.validate(Buffer.from(header)), 'the CATALOG command has no body');
});

test('a change that has a record has no second effect, even if it is based on the current version', (t) => {
  const replica = new Replica();
  const change = { key: new Uint8Array(16), time_ms: 1 };
  t.true(replica.apply(encodeCatalogCommand({ based_on: 0, queue: entry('a', 1, 0), change })));
  write(replica, entry('a', 1, 0), true);
  t.false(replica.apply(encodeCatalogCommand({ based_on: 2, queue: entry('a', 2, 1), change })));
  t.is(restored(replica).count, 0);
});

function changeMoves(replica: Replica, moves: Init<MovesChange>): void {
  replica.apply(encodeCatalogCommand({ based_on: replica.machine.features(0).catalog.version, moves }));
}

test('finds the move of each partition, also after a restart', (t) => {
  const replica = new Replica();
  changeMoves(replica, { put: [0, 1].map((index) => ({ id: 7 + index, queue_uid: 1, index })) });
  const { moves } = restored(replica);
  t.deepEqual([moves.of(1, 0)?.id, moves.of(1, 1)?.id, moves.of(1, 2), moves.of(2, 0)], [7, 8, undefined, undefined]);
});

test('counts the switches of moves that have ended', (t) => {
  const replica = new Replica();
  changeMoves(replica, { put: [{ id: 7 }], switches: true });
  changeMoves(replica, { remove: 7 });
  t.is(restored(replica).moves.switch_count, 1);
});

test('a restored catalog without moves still waits for the placements after a restart', (t) => {
  const replica = new Replica();
  replica.machine.features(0).catalog.moves.is_restored = true;
  t.true(restored(replica).moves.is_restored);
});

test('no store reuses the partition number that a move has taken', (t) => {
  const replica = new Replica();
  write(replica, entry('a', 1, 0));
  const to_number = FIRST_PARTITION_NUMBER + 5;
  changeMoves(replica, { put: [{ id: 7, queue_uid: 1, to_store: 2, to_number }] });
  t.deepEqual(Object.fromEntries(restored(replica).last_partitions), { 1: to_number, 2: to_number });
});

const NEW_STORE_LIST = { ...INITIAL_STORE_LIST, version: 1 };

test('a change of the stores is stored, and outdates a change of a queue that was planned before it', (t) => {
  const replica = new Replica();
  t.true(replica.apply(encodeStoreListCommand({ based_on: 0, list: NEW_STORE_LIST, restored_store: 0 })));
  t.deepEqual(replica.machine.features(0).store_list.list, NEW_STORE_LIST);
  t.false(replica.apply(encodeCatalogCommand({ based_on: 0, queue: entry('a', 1, 0) })));
});

test('the restore of a store does not interrupt the creation or the deletion of a queue', (t) => {
  const replica = new Replica();
  const states = [EntryState.CREATING, EntryState.DELETING];
  for (const [index, state] of states.entries()) write(replica, { ...entry(`q${index}`, index + 1, index), state });
  t.true(replica.apply(encodeStoreListCommand({ based_on: 2, list: NEW_STORE_LIST, restored_store: 1 })));
  t.deepEqual(
    restored(replica)
      .entries()
      .map(({ state }) => state),
    states,
  );
});

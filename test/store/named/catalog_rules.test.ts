/** The limits and the placement of the catalog, which are too costly to reach through a store. */
import test from 'ava';
import type { QueueEntry } from '../../../src/ts/protocol/messages.js';
import { FIRST_PARTITION_NUMBER, PUB_PARTITIONS_MAX } from '../../../src/ts/protocol/queues/limits.js';
import { EntryState } from '../../../src/ts/protocol/queues/methods.js';
import {
  createQueue,
  putGroup,
  QUEUES_MAX,
  TOTAL_PARTITIONS_MAX,
} from '../../../src/ts/store/cluster/catalog/master/changes.js';
import { blankEntry, Directory } from '../../../src/ts/store/cluster/catalog/master/directory.js';
import { Catalog } from '../../../src/ts/store/cluster/catalog/state/state.js';
import { like } from '../../support/like.js';

const storesOf = (...scales: number[]) => scales.map((scale, at) => ({ store_id: at + 1, addrs: [], scale }));
const create = (directory: Directory, name: string, partitions = 1, stores = storesOf(1)) =>
  createQueue(directory, stores, { name, settings: { partitions }, groups: null });
const record = ({ catalog }: Directory, entry: QueueEntry, remove = false) =>
  catalog.apply({
    key_change: undefined,
    based_on: catalog.version,
    queue: { ...entry, state: EntryState.READY },
    remove,
  });
const addresses = (count: number) => Array.from({ length: count }, (_, queue_id) => ({ store_id: 1, queue_id }));

test('refuses a queue beyond the maximum number, until one is deleted', (t) => {
  const directory = new Directory(new Catalog(), []);
  for (let at = 1; at < QUEUES_MAX; at += 1) record(directory, blankEntry(`q${at}`));
  record(directory, create(directory, 'last'));
  like(
    t,
    t.throws(() => create(directory, 'new')),
    { reason: 'too_many_queues' },
  );
  t.is(create(directory, 'last'), directory.catalog.get('last') as QueueEntry);
  record(directory, blankEntry('q1'), true);
  like(t, create(directory, 'new'), { state: EntryState.CREATING });
});

test('refuses partitions beyond the total of all queues, and beyond the last partition number', (t) => {
  const directory = new Directory(new Catalog(), []);
  record(directory, { ...blankEntry('large'), pub_id: 1, partitions: addresses(TOTAL_PARTITIONS_MAX - 3) });
  t.is(create(directory, 'new', 3).partitions.length, 3);
  like(
    t,
    t.throws(() => create(directory, 'new', 4)),
    { reason: 'too_many_partitions' },
  );
  record(directory, { ...blankEntry('late'), partitions: [{ store_id: 1, queue_id: 2 ** 31 - 2 }] });
  like(t, create(directory, 'new', 1).partitions, [{ queue_id: 2 ** 31 - 1 }]);
  like(
    t,
    t.throws(() => create(directory, 'new', 2)),
    { reason: 'too_many_partitions' },
  );
});

test('refuses a lease group on a pub with too many queues', (t) => {
  const group = {
    group_id: 0,
    name: 'g',
    starts_at_latest: false,
    push: undefined,
    paused: false,
    overrides: undefined,
    uses_cursors: false,
    kinds: [],
    resume_count: 0,
  };
  const addGroup = (queues: number) => {
    const pub = { ...blankEntry('pub-1'), pub_id: 1, partitions: addresses(queues) };
    return putGroup(new Directory(new Catalog(), []), pub, group);
  };
  like(t, addGroup(PUB_PARTITIONS_MAX).groups, [{ group_id: 1 }]);
  like(
    t,
    t.throws(() => addGroup(PUB_PARTITIONS_MAX + 1)),
    { reason: 'too_many_partitions' },
  );
});

test('spreads partitions over stores by their scale, and never reuses a partition number', (t) => {
  const directory = new Directory(new Catalog(), []);
  const entry = create(directory, 'q', 8, storesOf(300, 100, 0));
  const offsetsIn = ({ partitions }: QueueEntry, id: number) =>
    partitions.filter(({ store_id }) => store_id === id).map(({ queue_id }) => queue_id - FIRST_PARTITION_NUMBER);
  t.deepEqual(
    [1, 2, 3].map((id) => offsetsIn(entry, id)),
    [[0, 1, 2, 3, 4, 5], [0, 1], []],
  );
  record(directory, entry);
  record(directory, entry, true);
  t.deepEqual(offsetsIn(create(directory, 'q', 2), 1), [6, 7]);
});

test('a pub answers to its name from the files and to pub-N, unless a named queue has that name', (t) => {
  const directory = new Directory(new Catalog(), [
    { pub_id: 1, name: 'orders', consumer_group_ids: [2], partitions: addresses(3) },
  ]);
  const pub = {
    name: 'orders',
    pub_id: 1,
    settings: { partitions: 3 },
    groups: [{ name: 'group-2', uses_cursors: true }],
  };
  for (const name of ['orders', 'pub-1']) like(t, directory.show(name), pub);
  t.deepEqual(directory.names(), ['orders']);
  record(directory, blankEntry('orders'));
  like(t, directory.show('orders'), { pub_id: 0 });
  t.deepEqual(directory.names(), ['orders', 'pub-1']);
});

import test, { type ExecutionContext } from 'ava';
import { BATCH_MESSAGES_MAX, GROUPS_MAX } from '../../../src/ts/common/queue_api/api_limits.js';
import { plainWork, SEND_WORK_MAX } from '../../../src/ts/store/delivery/send_throttle.js';
import { encodeCursors } from '../../../src/ts/store/host/state/command.js';
import { NO_HISTORY, retain } from '../../../src/ts/store/numbered/retention/retention.js';
import { like } from '../../support/like.js';
import { holdSends, startVirtual } from '../../support/virtual_store.js';
import { bodiesOf } from '../named/fixture.js';
import { testItem } from '../requests.js';
import { trimAll } from '../trim_all.js';

const pub = (pub_id: number, queue_ids: readonly number[]) => {
  const partitions = queue_ids.map((queue_id) => ({ store_id: 1, queue_id }));
  return { pub_id, name: '', consumer_group_ids: [1], partitions };
};

/** A store in which pubs 1 and 2 share queue 0. */
function withPubs(t: ExecutionContext) {
  const rig = startVirtual(t);
  const { cluster, clock, store, client, run } = rig;
  cluster.pubs = [pub(1, [0]), pub(2, [0])];
  /** Returns the bodies that a group gets once the background work has had time. */
  const drain = async (group = 'workers', queue = 'pub-1') => {
    await clock.advance(2_000);
    return bodiesOf(await run(client.receive(queue, { group, max: 1_000, per_key: 1_000 })));
  };
  /** Acknowledges queue 0 for its cursor group and runs retention. Returns the number of items that are left. */
  const consumeAndTrim = async () => {
    const prev = store.machine.lastCursor(0);
    await run(store.log.propose(0, encodeCursors([{ queue_id: 0, consumer_group: 1, prev }])));
    trimAll(store.machine, () => [1]);
    store.checkpoint();
    return store.machine.queue(0)?.index.items;
  };
  return { drain, consumeAndTrim, ...rig };
}

test('a lease group starts at the earliest kept item or at the latest, and sees only its own pub', async (t) => {
  const { store, client, run, drain, consumeAndTrim } = withPubs(t);
  const addToBoth = (text: string) => store.add(0, testItem(`${text} 1`), testItem(`${text} 2`, { pub_id: 2 }));
  await addToBoth('trimmed');
  await consumeAndTrim();
  await addToBoth('old');
  await run(client.catalog.putGroup('pub-1', 'workers'));
  await run(client.catalog.putGroup('pub-2', 'workers', { start: 'latest' }));
  await addToBoth('new');
  t.deepEqual(await drain(), ['old 1', 'new 1']);
  t.deepEqual(await drain('workers', 'pub-2'), ['new 2']);
});

test('retention keeps an item until it has been copied, and the copy outlives it', async (t) => {
  const { clock, store, client, run, drain, consumeAndTrim } = withPubs(t);
  await run(client.catalog.putGroup('pub-1', 'workers'));
  store.log.refuse('send');
  await store.add(0, testItem('a'), testItem('b'));
  t.is(await consumeAndTrim(), 2);
  store.restart();
  t.is(await consumeAndTrim(), 2);
  store.log.refuse(null);
  await clock.advance(2_000);
  t.is(await consumeAndTrim(), 0);
  t.deepEqual(await drain(), ['a', 'b']);
});

test('items are copied once and in order if the old master and the new one both copy them', async (t) => {
  const { store, client, run, drain } = withPubs(t);
  const texts = Array.from({ length: 1_500 }, (_, index) => String(index));
  await store.add(0, ...texts.map((text) => testItem(text)));
  store.log.intercept = (operation) => {
    if (operation !== 'send') return;
    store.log.refuse(null);
    store.restart();
  };
  await run(client.catalog.putGroup('pub-1', 'workers'));
  t.deepEqual(await drain(), texts.slice(0, 1_000));
  like(t, await run(client.admin.stats('pub-1')), { groups: [{ ready: 1_500 }, { ready: 500, in_flight: 1_000 }] });
  t.is(store.log.count('send'), 3);
});

test('copying waits while the disk is full', async (t) => {
  const { store, client, run, drain } = withPubs(t);
  await run(client.catalog.putGroup('pub-1', 'workers'));
  store.reserve_bytes = 0;
  await store.add(0, testItem('a'));
  t.deepEqual(await drain(), []);
  store.reserve_bytes = null;
  t.deepEqual(await drain(), ['a']);
});

test('a master that cannot read an item skips nothing, and hands over its leadership', async (t) => {
  const { store, client, run, drain } = withPubs(t);
  const { instance } = await store.add(0, testItem('a'));
  await store.add(0, testItem('b'));
  store.log.corrupt.add(instance);
  await run(client.catalog.putGroup('pub-1', 'workers'));
  t.deepEqual(await drain(), []);
  t.not(store.transfers, 0);
  store.log.corrupt.clear();
  t.deepEqual(await drain(), ['a', 'b']);
});

test('an item without meta data, or with the highest time, is copied', async (t) => {
  const { store, client, run, drain } = withPubs(t);
  await run(client.catalog.putGroup('pub-1', 'workers'));
  await store.add(0, testItem('bare', { meta: undefined }), testItem('late', { atime: 2n ** 64n - 1n }));
  t.deepEqual(await drain(), ['bare', 'late']);
});

test('a lease group gets the items of a queue that is added to the files', async (t) => {
  const { cluster, store, client, run, drain } = withPubs(t);
  await run(client.catalog.putGroup('pub-1', 'workers', { start: 'latest' }));
  cluster.pubs = [pub(1, [0, 1])];
  await store.add(1, testItem('a'));
  await cluster.clock.advance(5_000);
  t.deepEqual(await drain(), ['a']);
});

test('deleting the last lease group stops the copying and releases the items', async (t) => {
  const { clock, store, client, run, drain, consumeAndTrim } = withPubs(t);
  for (const group of ['workers', 'audit']) await run(client.catalog.putGroup('pub-1', group));
  store.log.refuse('send');
  await store.add(0, testItem('a'));
  await run(client.catalog.deleteGroup('pub-1', 'audit'));
  t.is(await consumeAndTrim(), 1);
  await run(client.catalog.deleteGroup('pub-1', 'workers'));
  t.is(await consumeAndTrim(), 0);
  store.log.refuse(null);
  await store.add(0, testItem('b'));
  await clock.advance(2_000);
  t.deepEqual([store.log.count('send'), store.state.count], [0, 0]);
  like(t, await run(client.catalog.getQueue('pub-1')), { queue_uid: 0, groups: [{ name: 'group-1' }] });
  await run(client.catalog.putGroup('pub-1', 'workers'));
  t.deepEqual(await drain(), ['b']);
});

test('a queue does not count as copied while it holds items from before a group that started at the latest', async (t) => {
  const { cluster, store, client, run, consumeAndTrim } = withPubs(t);
  cluster.pubs = [pub(1, [0])];
  await store.add(0, testItem('never received'));
  await run(client.catalog.putGroup('pub-1', 'workers', { start: 'latest' }));
  store.checkpoint();
  store.restart();
  t.false(store.queues.copiesAllOf(0));
  await consumeAndTrim();
  t.true(store.queues.copiesAllOf(0));
});

test('retention keeps the items of an added queue until its partition is installed', async (t) => {
  const { cluster, clock, store, client, run, drain } = withPubs(t);
  await run(client.catalog.putGroup('pub-1', 'workers'));
  store.log.refuse('install');
  cluster.pubs = [pub(1, [0, 1])];
  await store.add(1, testItem('a'));
  await run(store.log.propose(0, encodeCursors([{ queue_id: 1, consumer_group: 1, prev: 1 }])));
  const { machine, log, queues } = store;
  const context = { machine, groupsOf: () => [1], limits: NO_HISTORY, now_ms: clock.wall_ms(), low_on_space: false };
  retain({
    appliedThrough: () => log.appliedThrough(0),
    retained_queues: queues.queuesAwaitingPartition(),
    ...context,
  });
  log.refuse(null);
  await clock.advance(10_000);
  t.deepEqual(await drain(), ['a']);
  t.is(queues.queuesAwaitingPartition().size, 0);
});

test('the copies for many queues and groups take turns, so that one instance cannot hold them all', async (t) => {
  const { cluster, clock, store, client, run } = startVirtual(t);
  const queue_ids = Array.from({ length: 8 }, (_, at) => at);
  cluster.pubs = [pub(1, queue_ids)];
  for (let at = 0; at < GROUPS_MAX - 1; at += 1) await run(client.catalog.putGroup('pub-1', `group${at}`));
  const held = holdSends(store);
  const items = Array.from({ length: BATCH_MESSAGES_MAX }, () => testItem('m'));
  for (const queue_id of queue_ids) await store.add(queue_id, ...items);
  await clock.advance(100);
  t.is(held.count, Math.floor(SEND_WORK_MAX / plainWork(items.length, GROUPS_MAX - 1)));
  held.release();
  await clock.advance(2_000);
  t.deepEqual(
    Array.from(store.state.values(), ({ sent }) => sent),
    queue_ids.map(() => items.length),
  );
});

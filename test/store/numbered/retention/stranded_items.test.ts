/**
 * Stranded items are unacknowledged items of a former group: a consumer group that the configuration no longer assigns
 * to their queue. A review (`StrandedItems.review`) finds and counts them, and decides how long retention keeps them.
 * To find a former group that has no cursor, a review searches the queue's items for the pubs that they were sent to. A
 * "live" group below is one that still subscribes to some pub.
 */
import { join } from 'node:path';
import test from 'ava';
import { storeTool } from '../../../../src/ts/cli/store_tool.js';
import { commandsIn } from '../../../../src/ts/paxos/driver/recovery.js';
import type { StoreView } from '../../../../src/ts/store/host/config/store_view.js';
import { encodeAdd, encodeCursors } from '../../../../src/ts/store/host/state/command.js';
import { StoreStateMachine } from '../../../../src/ts/store/host/state/state_machine.js';
import type { QueueState } from '../../../../src/ts/store/numbered/queue/queue_state.js';
import { NO_HISTORY, retain } from '../../../../src/ts/store/numbered/retention/retention.js';
import {
  StrandedItems,
  UNSUBSCRIBED_RETENTION_MS,
} from '../../../../src/ts/store/numbered/retention/stranded_items.js';
import { like } from '../../../support/like.js';
import { MemoryLog } from '../../../support/memory_log.js';
import { Caller } from '../../caller.js';
import { addBody, NO_CURSOR, TEST_REPLICAS, testItem, testView } from '../../requests.js';
import { StoreCluster } from '../../store_fixture.js';

const QUEUE = 0;

/** A configuration: the consumer groups of each pub, and the pubs that use the queue. */
function layout(pubs: Record<number, number[]>, on_queue: number[], ignored: number[] = []): StoreView {
  return testView({
    groupsOf: () => on_queue.flatMap((pub_id) => pubs[pub_id] ?? []).filter((group) => !ignored.includes(group)),
    groupsOfPub: (pub_id) => pubs[pub_id],
    isSubscribed: (group) => Object.values(pubs).flat().includes(group),
    isIgnored: (group) => ignored.includes(group),
  });
}

class Replica {
  readonly machine = new StoreStateMachine(1);
  readonly log = new MemoryLog(this.machine, 1, TEST_REPLICAS);
  readonly dropped: string[] = [];
  view: StoreView;
  now_ms = 0;
  /** How far the clock advances each time it is read. */
  tick_ms = 0;
  is_full = false;
  stranded = this.restart();

  constructor(view: StoreView) {
    this.view = view;
  }

  get queue(): QueueState {
    return this.machine.ensureQueue(QUEUE);
  }

  /** Replaces the state with a checkpoint of `source`. */
  async installCheckpoint({ machine, log }: Replica): Promise<void> {
    this.log.value = (group, instance) => log.value(group, instance);
    this.machine.restore(0, Buffer.concat(machine.snapshot(0)), Buffer.concat(machine.retention(0)));
    for (let instance = machine.firstNeeded(0); instance <= log.appliedThrough(0); instance += 1) {
      this.machine.reindex(0, instance, commandsIn(Buffer.from(await log.value(0, instance))));
    }
    this.machine.restored(0);
  }

  /** Forgets everything that is not replicated. */
  restart(): StrandedItems {
    this.stranded = new StrandedItems({
      log: this.log,
      machine: this.machine,
      view: () => this.view,
      isDiskFull: () => this.is_full,
      now_ms: () => {
        this.now_ms += this.tick_ms;
        return this.now_ms;
      },
      onDropped: (_, group, items, reason) => this.dropped.push(`${items} of group ${group}: ${reason}`),
    });
    return this.stranded;
  }

  async add(pub_id: number, count: number): Promise<void> {
    const items = Array.from({ length: count }, () => testItem('x', { pub_id }));
    await this.log.propose(0, encodeAdd(0, addBody(QUEUE, items)));
  }

  async acknowledge(consumer_group: number, prev: number): Promise<void> {
    await this.log.propose(0, encodeCursors([{ queue_id: QUEUE, consumer_group, prev }]));
  }

  /** Runs retention and returns the number of items that remain. */
  trim(): number {
    retain({
      machine: this.machine,
      groupsOf: (queue_id) => this.view.groupsOf(queue_id),
      stranded: this.stranded,
      limits: NO_HISTORY,
      appliedThrough: () => Number.POSITIVE_INFINITY,
      now_ms: 0,
      low_on_space: this.is_full,
    });
    return this.queue.index.items;
  }

  /** Reviews and trims. Returns the number of items that remain, and how many of them are stranded. */
  async review(): Promise<{ kept: number; stranded: number }> {
    await this.stranded.review();
    return { kept: this.trim(), stranded: this.stranded.count(this.queue) };
  }
}

/** Ten items of pub 1. Group 1 has acknowledged all of them, and group 2 four. */
async function withLaggingGroup(): Promise<Replica> {
  const replica = new Replica(layout({ 1: [1, 2] }, [1]));
  await replica.add(1, 10);
  await replica.acknowledge(1, 10);
  await replica.acknowledge(2, 4);
  await replica.review();
  return replica;
}

test('the backlog of a group that left its pub is kept for a day, then counted and deleted', async (t) => {
  const replica = await withLaggingGroup();
  replica.view = layout({ 1: [1] }, [1]);
  t.is(replica.trim(), 6, 'a trim that comes before the review deletes nothing');
  t.deepEqual(await replica.review(), { kept: 6, stranded: 6 });
  await replica.add(1, 5);
  await replica.acknowledge(1, 15);
  replica.now_ms = UNSUBSCRIBED_RETENTION_MS - 1;
  replica.view = layout({ 1: [1] }, [1]);
  t.deepEqual(await replica.review(), { kept: 11, stranded: 6 }, 'later items do not count, even after a reload');
  replica.now_ms += 1;
  t.deepEqual(await replica.review(), { kept: 0, stranded: 0 });
  await replica.add(1, 1);
  await replica.acknowledge(1, 16);
  replica.restart();
  t.deepEqual(
    await replica.review(),
    { kept: 0, stranded: 0 },
    'after a restart, the old cursor of group 2 keeps no items',
  );
  t.deepEqual(replica.dropped, ['6 of group 2: the consumer group left the queue a day ago']);
});

test('a reader whose consumer group was never configured keeps no items', async (t) => {
  const replica = await withLaggingGroup();
  await replica.acknowledge(40, 5);
  await replica.acknowledge(2, 10);
  t.deepEqual(await replica.review(), { kept: 0, stranded: 0 });
});

test('a group that left while the store was down keeps its backlog', async (t) => {
  const replica = await withLaggingGroup();
  replica.view = layout({ 1: [1] }, [1]);
  replica.restart();
  t.deepEqual(await replica.review(), { kept: 6, stranded: 6 });
});

test('the backlog of a group that left its pub is deleted early on a full disk', async (t) => {
  const replica = await withLaggingGroup();
  replica.view = layout({ 1: [1] }, [1]);
  replica.is_full = true;
  t.deepEqual(await replica.review(), { kept: 0, stranded: 0 });
  t.deepEqual(replica.dropped, ['6 of group 2: the consumer group left the queue and the disk is full']);
});

test('the backlog of an ignored group is counted and deleted at once', async (t) => {
  const replica = await withLaggingGroup();
  replica.view = layout({ 1: [1, 2] }, [1], [2]);
  t.deepEqual(await replica.review(), { kept: 0, stranded: 0 });
  t.deepEqual(replica.dropped, ['6 of group 2: the consumer group is in consumer_ignore_consumer_group_ids']);
});

test('a group that was caught up when it left keeps no items', async (t) => {
  const replica = await withLaggingGroup();
  await replica.acknowledge(2, 10);
  replica.view = layout({ 1: [1] }, [1]);
  await replica.review();
  await replica.add(1, 5);
  await replica.acknowledge(1, 15);
  t.deepEqual(await replica.review(), { kept: 0, stranded: 0 });
  t.deepEqual(replica.dropped, []);
});

for (const [change, pubs] of [
  ['moved to another pub', { 1: [1], 2: [2] }],
  ['lost its pub', { 2: [2], 3: [1] }],
] satisfies [string, Record<number, number[]>][]) {
  test(`a queue that ${change} keeps the items of a live group, across restarts and on a full disk`, async (t) => {
    const replica = new Replica(layout({ 1: [1], 2: [2] }, [1]));
    await replica.add(1, 3_000);
    await replica.acknowledge(1, 500);
    await replica.review();
    replica.view = layout(pubs, [2]);
    await replica.review();
    await replica.add(2, 5);
    await replica.acknowledge(2, 3_005);
    t.deepEqual(await replica.review(), { kept: 2_505, stranded: 2_500 });
    replica.restart();
    replica.is_full = true;
    await replica.review();
    replica.now_ms = 10 * UNSUBSCRIBED_RETENTION_MS;
    like(t, await replica.review(), { kept: 2_505 });
    t.deepEqual(replica.dropped, []);
  });
}

test('a queue that moved while the store was down keeps the items of a group without a cursor', async (t) => {
  const replica = new Replica(layout({ 1: [1], 2: [2] }, [2]));
  await replica.add(1, 10);
  await replica.acknowledge(2, 10);
  t.deepEqual(await replica.review(), { kept: 10, stranded: 10 });
  t.deepEqual(replica.stranded.backlogs(replica.queue), [{ consumer_group: 1, items: 10 }]);
});

test('a removed queue keeps its backlog indefinitely, and nothing once it is drained', async (t) => {
  const replica = await withLaggingGroup();
  replica.view = layout({}, []);
  replica.is_full = true;
  t.deepEqual(await replica.review(), { kept: 6, stranded: 6 });
  await replica.acknowledge(2, 10);
  t.deepEqual(await replica.review(), { kept: 0, stranded: 0 });
  t.deepEqual(replica.dropped, []);
});

test('a removed queue whose former groups are unknown keeps and counts all items', async (t) => {
  const replica = new Replica(layout({}, []));
  await replica.add(1, 10);
  await replica.acknowledge(1, 10);
  t.deepEqual(await replica.review(), { kept: 10, stranded: 10 });
});

for (const [fate, pubs] of [
  ['still exists', { 1: [1], 2: [2] }],
  ['is gone', { 1: [1] }],
] satisfies [string, Record<number, number[]>][]) {
  test(`a removed queue keeps the items of a second pub that ${fate} after a restart`, async (t) => {
    const replica = new Replica(layout(pubs, []));
    await replica.add(1, 10);
    await replica.add(2, 5);
    await replica.acknowledge(1, 15);
    replica.restart();
    t.deepEqual(await replica.review(), { kept: 15, stranded: 15 });
  });
}

/** Pub 1 is gone, and its group 1, which now subscribes to pub 3, has acknowledged four of its ten items. */
const REMOVED_PUB = { 2: [2], 3: [1] };

async function addBacklogOfRemovedPub(replica: Replica): Promise<void> {
  await replica.add(1, 10);
  await replica.acknowledge(1, 4);
  await replica.acknowledge(2, 10);
}

for (const [state, is_stale] of [
  ['an empty', false],
  ['a stale', true],
] as const) {
  for (const [group, pubs] of [
    ['a live', REMOVED_PUB],
    ['a removed', { 2: [2] }],
  ] satisfies [string, Record<number, number[]>][]) {
    test(`${state} replica that installs a checkpoint keeps the backlog of ${group} group`, async (t) => {
      const source = new Replica(layout(pubs, [2]));
      await addBacklogOfRemovedPub(source);
      const replica = new Replica(source.view);
      if (is_stale) await replica.add(1, 1);
      await replica.stranded.review();
      await replica.installCheckpoint(source);
      t.is(replica.trim(), 10, 'a trim that comes before the review deletes nothing');
      t.deepEqual(await replica.review(), { kept: 6, stranded: 6 });
    });
  }
}

test('a checkpoint does not make a replica forget a former group without a cursor', async (t) => {
  const source = new Replica(layout({ 1: [1, 2] }, [1]));
  const replica = new Replica(source.view);
  for (const each of [source, replica]) await each.add(1, 4);
  await replica.review();
  replica.view = layout({ 1: [1] }, [1]);
  await replica.review();
  await source.add(1, 6);
  await source.acknowledge(1, 10);
  await replica.installCheckpoint(source);
  t.deepEqual(await replica.review(), { kept: 10, stranded: 10 });
});

test('a replica that catches up from the log keeps the backlog of a live group whose pub is gone', async (t) => {
  const replica = new Replica(layout(REMOVED_PUB, [2]));
  await replica.add(1, 1);
  await replica.review();
  await addBacklogOfRemovedPub(replica);
  t.deepEqual(await replica.review(), { kept: 7, stranded: 7 });
});

/** A restarted replica with 3,000 acknowledged items of pub 1. Pub 2 and its group 2 do not use the queue. */
async function withUncheckedItems(): Promise<Replica> {
  const replica = new Replica(layout({ 1: [1], 2: [2] }, [1]));
  for (let i = 0; i < 3; i += 1) await replica.add(1, 1_000);
  await replica.acknowledge(1, 3_000);
  replica.restart();
  return replica;
}

test('finds a former group whose items follow those of another pub, and trims only searched items meanwhile', async (t) => {
  const replica = await withUncheckedItems();
  await replica.add(2, 5);
  await replica.acknowledge(1, 3_005);
  replica.tick_ms = 1_000;
  const { kept } = await replica.review();
  t.true(kept > 5 && kept < 3_005, 'one step checks and trims a part of the queue');
  replica.tick_ms = 0;
  t.deepEqual(await replica.review(), { kept, stranded: kept });
  t.deepEqual(replica.stranded.backlogs(replica.queue), [{ consumer_group: 2, items: kept }]);
});

test('the search for former groups reads the items once, and later items not at all', async (t) => {
  const replica = await withUncheckedItems();
  t.deepEqual(await replica.review(), { kept: 0, stranded: 0 });
  await replica.add(1, 5);
  await replica.acknowledge(1, 3_005);
  replica.log.value = () => t.fail('the log is read');
  t.deepEqual(await replica.review(), { kept: 0, stranded: 0 });
});

test('no item is read if every consumer group is configured for the queue', async (t) => {
  const replica = await withUncheckedItems();
  replica.view = layout({ 1: [1] }, [1]);
  replica.log.value = () => t.fail('the log is read');
  t.deepEqual(await replica.review(), { kept: 0, stranded: 0 });
});

test('an unreadable item delays trimming for a limited number of reviews', async (t) => {
  const replica = await withUncheckedItems();
  replica.log.corrupt.add(1);
  like(t, await replica.review(), { kept: 3_000 });
  for (let i = 0; i < 100; i += 1) await replica.review();
  t.is(replica.trim(), 0);
});

test('items that cannot be read are not deleted', async (t) => {
  const replica = await withLaggingGroup();
  replica.log.corrupt.add(1);
  replica.view = layout({ 1: [1] }, [1]);
  like(t, await replica.review(), { kept: 6 });
});

test('a store counts, logs, lists and shows the items of a removed queue, and serves them once a new pub uses the queue', async (t) => {
  const topic = { store_paxos_hold_log_count: 0, store_make_cp_interval_s: 1 };
  const cluster = await StoreCluster.start(t, { replicas: 1, topic, layout: {} });
  const caller = new Caller(t, cluster);
  const run = async (...args: string[]): Promise<string> => {
    const lines: string[] = [];
    const print = (line: string): void => void lines.push(line);
    t.is(await storeTool(['-f', join(cluster.folder, 'global.conf'), ...args], { print, printError: print }), 0);
    return lines.join('\n');
  };
  await caller.add(7, ['a', 'b', 'c']);
  await caller.get(7, NO_CURSOR, NO_CURSOR);
  await caller.get(7, 1n, 3n, { durable: true });
  await cluster.changeTopic(topic, '0-4');
  await cluster.until('the store warns', () =>
    cluster.lines.some((line) => /stranded items: .* queues="7 \(consumer group 1\)"/.test(line)),
  );
  t.is(await cluster.metric(0, 'phxqueue_store_backlog_items'), 2);
  t.is(await cluster.metric(0, 'phxqueue_store_stranded_items'), 2);
  t.regex(await run('queues', '--lagging'), /^ +7 .* 2\nwarning: queue 7 has 2 stranded items/m);
  t.regex(await run('peek', '--queue', '7', '--group', '1'), /^2 .*"b"\n3 .*"c"$/);

  await cluster.changeLayout({
    topic,
    layout: {
      queue_infos: [
        { queue_info_id: 1, ranges: ['0-4'] },
        { queue_info_id: 2, ranges: ['5-9'] },
      ],
      pubs: [1, 2].map((id) => ({ pub_id: id, consumer_group_ids: [1], queue_info_ids: [id] })),
    },
  });
  await cluster.until(
    'nothing is stranded',
    async () => (await cluster.metric(0, 'phxqueue_store_stranded_items')) === 0,
  );
  t.deepEqual((await caller.getAll(7)).items, [
    [2n, 'b'],
    [3n, 'c'],
  ]);
});

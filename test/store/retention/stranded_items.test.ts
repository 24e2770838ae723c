import { join } from 'node:path';
import test from 'ava';
import { storeTool } from '../../../src/ts/cli/store_tool.js';
import { encodeAdd, encodeCursors } from '../../../src/ts/store/command.js';
import { no_history, retain } from '../../../src/ts/store/retention/retention.js';
import { StrandedItems, UNSUBSCRIBED_HOLD_MS } from '../../../src/ts/store/retention/stranded_items.js';
import { StoreStateMachine } from '../../../src/ts/store/state_machine.js';
import type { StoreView } from '../../../src/ts/store/store_view.js';
import { Caller } from '../caller.js';
import { MemoryLog } from '../memory_log.js';
import { addBody, NO_CURSOR, test_replicas, testItem, testView } from '../requests.js';
import { StoreCluster } from '../store_fixture.js';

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
  readonly log = new MemoryLog(this.machine, 1, test_replicas);
  readonly queue = this.machine.ensureQueue(QUEUE);
  readonly dropped: string[] = [];
  view: StoreView;
  now_ms = 0;
  is_full = false;
  stranded = this.restart();

  constructor(view: StoreView) {
    this.view = view;
  }

  /** Forgets everything that is not replicated. */
  restart(): StrandedItems {
    this.stranded = new StrandedItems({
      log: this.log,
      machine: this.machine,
      view: () => this.view,
      isDiskFull: () => this.is_full,
      now_ms: () => this.now_ms,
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

  /** Returns the number of items that are left. */
  trim(): number {
    retain({
      machine: this.machine,
      groupsOf: (queue_id) => this.view.groupsOf(queue_id),
      stranded: this.stranded,
      limits: no_history,
      appliedThrough: () => Number.POSITIVE_INFINITY,
      now_ms: 0,
      low_on_space: this.is_full,
    });
    return this.queue.index.items;
  }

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
  replica.now_ms = UNSUBSCRIBED_HOLD_MS - 1;
  replica.view = layout({ 1: [1] }, [1]);
  t.deepEqual(await replica.review(), { kept: 11, stranded: 6 }, 'later items do not count, even after a reload');
  replica.now_ms += 1;
  t.deepEqual(await replica.review(), { kept: 0, stranded: 0 });
  await replica.add(1, 1);
  await replica.acknowledge(1, 16);
  replica.restart();
  t.deepEqual(await replica.review(), { kept: 0, stranded: 0 }, 'its old cursor holds nothing after a restart');
  t.deepEqual(replica.dropped, ['6 of group 2: it left the queue a day ago']);
});

test('a reader whose group was never configured holds nothing', async (t) => {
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

test('a full disk ends that day early', async (t) => {
  const replica = await withLaggingGroup();
  replica.view = layout({ 1: [1] }, [1]);
  replica.is_full = true;
  t.deepEqual(await replica.review(), { kept: 0, stranded: 0 });
  t.deepEqual(replica.dropped, ['6 of group 2: it left the queue and the disk is full']);
});

test('the backlog of an ignored group is counted and deleted at once', async (t) => {
  const replica = await withLaggingGroup();
  replica.view = layout({ 1: [1, 2] }, [1], [2]);
  t.deepEqual(await replica.review(), { kept: 0, stranded: 0 });
  t.deepEqual(replica.dropped, ['6 of group 2: it is in consumer_ignore_consumer_group_ids']);
});

test('a group that was caught up when it left holds nothing', async (t) => {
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
    replica.now_ms = 10 * UNSUBSCRIBED_HOLD_MS;
    t.like(await replica.review(), { kept: 2_505 });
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

test('a removed queue keeps its backlog for good, and nothing once it is drained', async (t) => {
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

test('items that cannot be read are not deleted', async (t) => {
  const replica = await withLaggingGroup();
  replica.log.corrupt.add(1);
  replica.view = layout({ 1: [1] }, [1]);
  t.like(await replica.review(), { kept: 6 });
});

test('a store counts, logs, lists and shows the items of a removed queue, and a spare pub drains them', async (t) => {
  const topic = { store_paxos_hold_log_count: 0, store_make_cp_interval_s: 1 };
  const cluster = await StoreCluster.start(t, { replicas: 1, topic, layout: {} });
  const caller = new Caller(t, cluster);
  const run = async (...args: string[]): Promise<string> => {
    const lines: string[] = [];
    const print = (line: string): void => void lines.push(line);
    t.is(await storeTool(['-f', join(cluster.folder, 'global.conf'), ...args], { print, complain: print }), 0);
    return lines.join('\n');
  };
  await caller.add(7, ['a', 'b', 'c']);
  await caller.get(7, NO_CURSOR, NO_CURSOR);
  await caller.get(7, 1n, 3n, { durable: true });
  await cluster.changeTopic(topic, '0-4');
  await cluster.until('the store warns', () =>
    cluster.lines.some((line) => line.includes('stranded items in queue 7 (consumer group 1)')),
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

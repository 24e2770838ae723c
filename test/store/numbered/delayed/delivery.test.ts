/**
 * Checks that delayed items are delivered once, when due, despite failures, and that they do not block later items. The
 * tests use the SDK's producer and a real cluster in this process, read every item back, and run reconciliation.
 */
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { reconcile } from '../../../../src/ts/cli/store_tool/reconcile.js';
import { Producer } from '../../../../src/ts/producer/producer.js';
import { RpcClient } from '../../../../src/ts/rpc/client/client.js';
import { fullTest } from '../../../support/tiers.js';
import { Caller } from '../../caller.js';
import { NO_CURSOR } from '../../requests.js';
import { StoreCluster } from '../../store_fixture.js';

/** All items use this key, so they go to the same queue. */
const KEY = 7n;

async function setUp(t: ExecutionContext) {
  const cluster = await StoreCluster.start(t, { replicas: 3 });
  const client = new RpcClient();
  t.teardown(() => client.close());
  const producer = await Producer.open({
    global_config_path: join(cluster.folder, 'global.conf'),
    failover_wait_ms: 20_000,
    timeout_ms: 20_000,
    connect_timeout_ms: 5_000,
  });
  t.teardown(() => producer.close());
  // The first reply shows the producer that the store deduplicates, and shows the test which queue the key uses.
  const { queue_id } = await producer.enqueue(item('first'));
  return { cluster, client, producer, caller: new Caller(t, cluster), queue_id };
}

function item(text: string, when: { readonly delay_ms?: number; readonly deliver_at?: Date } = {}) {
  return { pub_id: 1, handle_id: 1, uin: KEY, buffer: text, ...when };
}

type SetUp = Awaited<ReturnType<typeof setUp>>;

/** Fetches and acknowledges until `count` items have arrived, and returns their texts. */
async function consume({ caller, cluster, queue_id }: SetUp, count: number, onText = (_: string): void => undefined) {
  const texts: string[] = [];
  let next = NO_CURSOR;
  await cluster.until(`${count} items received`, async () => {
    const answer = await caller.get(queue_id, next, next);
    next = answer.next_cursor_id;
    for (const { buffer } of answer.items) {
      texts.push(Buffer.from(buffer).toString());
      onText(texts.at(-1) ?? '');
    }
    return texts.length >= count;
  });
  await caller.get(queue_id, next, next);
  return texts;
}

/** Asserts that reconciliation finds no difference between appended and delivered items on any replica. */
async function assertClean(t: ExecutionContext, { cluster, client, queue_id }: SetUp): Promise<void> {
  await cluster.until('acknowledgements are replicated', () =>
    [0, 1, 2].every((i) => cluster.store(i).cursors_waiting === 0),
  );
  const lines: string[] = [];
  const print = (line: string): void => void lines.push(line);
  t.is(await reconcile({ client, addresses: cluster.addresses, queue_id, print }), 0, lines.join('\n'));
}

/** The number of delayed items on a replica. */
async function delayedCount(cluster: StoreCluster, replica: number): Promise<number> {
  const page = await fetch(`http://127.0.0.1:${cluster.store(replica).admin_port}/metrics`);
  return Number(/^phxqueue_store_delayed_items (\d+)$/m.exec(await page.text())?.[1]);
}

fullTest('delivers a delayed item when it is due, without blocking later items', async (t) => {
  const setup = await setUp(t);
  const { producer } = setup;
  // The items go out in three consecutive Adds. The delay is long enough for all three to finish on a busy machine.
  const due_ms = Date.now() + 4_000;
  const results = await producer.enqueueAll([
    item('at a time', { deliver_at: new Date(due_ms) }),
    item('at once'),
    item('later', { delay_ms: 4_300 }),
    item('soon', { delay_ms: 1 }),
    item('long ago', { deliver_at: new Date(1) }),
  ]);
  t.deepEqual(
    results.map(({ placement }) => placement?.cursor),
    [NO_CURSOR, 2n, NO_CURSOR, NO_CURSOR, NO_CURSOR],
  );
  const received_at_ms = new Map<string, number>();
  const texts = await consume(setup, 6, (text) => received_at_ms.set(text, Date.now()));
  t.deepEqual(texts.slice(0, 2), ['first', 'at once']);
  t.deepEqual(texts.slice(2, 4).sort(), ['long ago', 'soon']);
  t.deepEqual(texts.slice(4), ['at a time', 'later']);
  t.true((received_at_ms.get('at a time') ?? 0) >= due_ms);
  await assertClean(t, setup);
});

test.serial('delayed items survive restarts, checkpoints and failovers, and each is delivered once', async (t) => {
  const setup = await setUp(t);
  const { producer, cluster } = setup;
  const texts = Array.from({ length: 300 }, (_, i) => `item ${i}`);
  const begin_ms = Date.now() + 4_000;
  const enqueued = await producer.enqueueAll(
    texts.map((text, i) => item(text, { deliver_at: new Date(begin_ms + 20 * i) })),
  );
  t.deepEqual(
    enqueued.filter(({ error }) => error !== undefined),
    [],
  );
  // Write enough to trigger a checkpoint, so that the restart restores the delayed items from it.
  const padding = 'x'.repeat(1024 * 1024);
  for (let i = 0; i < 10; i += 1) await setup.caller.add(setup.queue_id === 0 ? 1 : 0, [padding]);
  await cluster.haltAll();
  await cluster.startAll();
  for (const replica of [0, 1, 2]) {
    // On a slow machine, all items may be due already, so `left` can be 0.
    const left = await delayedCount(cluster, replica);
    await cluster.until('some more are due', async () => left === 0 || (await delayedCount(cluster, replica)) < left);
    await cluster.store(replica).halt();
    await cluster.startOne(replica);
    await cluster.until('the replica is back', () => cluster.store(replica).ready().ok);
  }
  const received = await consume(setup, 1 + texts.length);
  t.deepEqual(received.slice(1), texts, 'in the order in which they were due');
  await cluster.until('no replica has delayed items', async () => {
    const left = await Promise.all([0, 1, 2].map((replica) => delayedCount(cluster, replica)));
    return left.every((items) => items === 0);
  });
  t.deepEqual((await setup.caller.getAll(setup.queue_id)).items, []);
  await assertClean(t, setup);
});

/**
 * Tests the idempotent producer. Masters are killed while Adds are in flight, until a store reports that it has
 * deduplicated a retry. Then each item must be in its queue exactly once, in the order of its key.
 */
import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import type { LocalCluster } from '../../../harness/local_cluster.js';
import { type GlobalConfig, loadGlobalConfig } from '../../../src/ts/config/global_config.js';
import { Producer } from '../../../src/ts/producer/producer.js';
import { decode, encode } from '../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import type { RpcReply } from '../../../src/ts/rpc/client/call.js';
import { RpcClient } from '../../../src/ts/rpc/client/client.js';
import { LONG_PRODUCER_TIMEOUTS, until } from '../../support/waiting.js';
import { prepare, waitForReadyz } from './fixture.js';

const QUEUES = 4;
const KEYS = 60;
const KILLS_MAX = 40;
const POLL_MS = 2;
/** The time for an Add to reach the master. If it is too short, the test only needs another kill. */
const PAUSE_MS = 200;
/** The number of items that each key enqueues per kill. */
const ITEMS_PER_KILL = 20;

test.serial('each item that is enqueued while masters are killed is stored exactly once, in key order', async (t) => {
  const { cluster } = await prepare(t, { consumers: 0, queues: QUEUES });
  await cluster.start();
  const { global_config_path } = cluster;
  const producer = await Producer.open({ global_config_path, idempotent: true, ...LONG_PRODUCER_TIMEOUTS });
  t.teardown(() => producer.close());
  // The producer retries an Add with an unknown outcome only after a reply has shown that the store deduplicates. Get
  // such a reply before the first kill.
  await enqueueText(producer, 1, '1:0');
  const sent = new Map<number, number>(Array.from({ length: KEYS }, (_, i) => [i + 1, i === 0 ? 1 : 0]));
  let deduplicated = 0;
  for (let kill = 0; kill < KILLS_MAX && deduplicated === 0; kill += 1) {
    const killed = await cluster.master();
    const progress = { acknowledged: 0 };
    const running = Promise.all([...sent.keys()].map((key) => enqueueSome(producer, key, sent, progress)));
    await until(
      'a quarter of the items are acknowledged',
      () => progress.acknowledged >= (KEYS * ITEMS_PER_KILL) / 4,
      POLL_MS,
    );
    // While its followers are paused, the master sends them the next Adds but cannot answer those.
    const followers = cluster.stores.filter((_, store) => store !== killed);
    for (const follower of followers) follower.signal('SIGSTOP');
    await delay(PAUSE_MS);
    await cluster.stores[killed]?.kill();
    for (const follower of followers) follower.signal('SIGCONT');
    cluster.stores[killed]?.start();
    await running;
    t.true(await waitForReadyz(cluster, killed, /^ok/), 'the killed replica is ready again');
    deduplicated = await deduplicatedItems(cluster);
  }
  t.true(deduplicated > 0, 'no kill happened between an append and its reply');
  t.log(`${deduplicated} items were deduplicated`);
  const found = await textsByKey(cluster);
  for (const [key, count] of sent) {
    t.deepEqual(
      found.get(key),
      Array.from({ length: count }, (_, n) => `${key}:${n}`),
    );
  }
});

async function enqueueText(producer: Producer, key: number, text: string): Promise<void> {
  await producer.enqueue({ topic_id: 1000, pub_id: 1, handle_id: 2, uin: BigInt(key), buffer: text });
}

async function enqueueSome(
  producer: Producer,
  key: number,
  sent: Map<number, number>,
  progress: { acknowledged: number },
): Promise<void> {
  for (let i = 0; i < ITEMS_PER_KILL; i += 1) {
    const n = sent.get(key) ?? 0;
    await enqueueText(producer, key, `${key}:${n}`);
    sent.set(key, n + 1);
    progress.acknowledged += 1;
  }
}

/** Sums the deduplicated items over all replicas. A replica's counter restarts at 0 after a kill. */
async function deduplicatedItems(cluster: LocalCluster): Promise<number> {
  let items = 0;
  for (const store of cluster.stores.keys()) {
    items += (await cluster.metric(store, 'phxqueue_store_items_deduplicated_total')) ?? 0;
  }
  return items;
}

/** Calls Peek on the master, which may change at any time on a busy machine. */
async function peek(cluster: LocalCluster, client: RpcClient, request: Uint8Array): Promise<RpcReply> {
  let reply!: RpcReply;
  await until('the master answers', async () => {
    reply = await client.call(cluster.storeAddress(await cluster.master()), 'store', 'Peek', request);
    return reply.result !== RetCode.NOT_MASTER && reply.result !== RetCode.NO_MASTER;
  });
  return reply;
}

/** Reads all queues, and returns each key's payloads in queue order. */
async function textsByKey(cluster: LocalCluster): Promise<Map<number, string[]>> {
  const config: GlobalConfig = loadGlobalConfig(cluster.global_config_path, { onWarning: () => undefined });
  const client = new RpcClient();
  const found = new Map<number, string[]>();
  for (let queue_id = 0; queue_id < QUEUES; queue_id += 1) {
    for (let next_cursor_id = 0n; ; ) {
      const queue = { topic_id: config.topics[0]?.info.topic_id ?? 0, store_id: 1, queue_id };
      const request = encode('GetRequest', { ...queue, limit: 1_000, next_cursor_id });
      const { result, body } = await peek(cluster, client, request);
      // No key maps to this queue.
      if (result === RetCode.RANGE_QUEUE) break;
      const { items } = decode('GetResponse', body);
      for (const { buffer, cursor_id } of items) {
        const text = Buffer.from(buffer).toString();
        const key = Number(text.split(':')[0]);
        found.set(key, [...(found.get(key) ?? []), text]);
        next_cursor_id = cursor_id;
      }
      if (items.length === 0) break;
    }
  }
  await client.close();
  return found;
}

/**
 * Goal: what an idempotent producer enqueues is in its queue once, in the order of its key, although the master is killed while
 * Adds are under way. Method: masters are killed until a store says that items came again that it had; then every queue is read.
 */
import test from 'ava';
import type { LocalCluster } from '../../harness/local_cluster.js';
import { type GlobalConfig, loadGlobalConfig } from '../../src/ts/config/global_config.js';
import { Producer } from '../../src/ts/producer/producer.js';
import { decode, encode } from '../../src/ts/protocol/messages.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { PATIENT_PRODUCER, until } from '../support/patience.js';
import { prepare, says } from './fixture.js';

const QUEUES = 4;
const KEYS = 60;
const KILLS_MAX = 40;
const POLL_MS = 2;
/** Per key, between two kills. */
const ITEMS_BETWEEN = 40;

test.serial('each item enqueued while masters are killed is there once, in the order of its key', async (t) => {
  const { cluster } = await prepare(t, { consumers: 0, queues: QUEUES });
  await cluster.start();
  const { global_config_path } = cluster;
  const producer = await Producer.open({ global_config_path, idempotent: true, ...PATIENT_PRODUCER });
  t.teardown(() => producer.close());
  // Sees that the store takes sequences into account.
  await enqueueText(producer, 1, '1:0');
  const sent = new Map<number, number>(Array.from({ length: KEYS }, (_, i) => [i + 1, i === 0 ? 1 : 0]));
  let repeated = 0;
  for (let kill = 0; kill < KILLS_MAX && repeated === 0; kill += 1) {
    const killed = await cluster.master();
    const progress = { acknowledged: 0 };
    const running = Promise.all([...sent.keys()].map((key) => enqueueSome(producer, key, sent, progress)));
    await until('a quarter is acknowledged', () => progress.acknowledged >= (KEYS * ITEMS_BETWEEN) / 4, POLL_MS);
    await cluster.stores[killed]?.kill();
    cluster.stores[killed]?.start();
    await running;
    t.true(await says(cluster, killed, /^ok/), 'the killed store is back');
    repeated = await repeatedItems(cluster);
  }
  t.true(repeated > 0, 'no kill came between an append and its answer');
  t.log(`${repeated} items came again`);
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
  for (let i = 0; i < ITEMS_BETWEEN; i += 1) {
    const n = sent.get(key) ?? 0;
    await enqueueText(producer, key, `${key}:${n}`);
    sent.set(key, n + 1);
    progress.acknowledged += 1;
  }
}

/** Of the stores that run; a store that was killed begins anew. */
async function repeatedItems(cluster: LocalCluster): Promise<number> {
  let items = 0;
  for (const store of cluster.stores.keys()) {
    items += (await cluster.metric(store, 'phxqueue_store_items_repeated_total')) ?? 0;
  }
  return items;
}

/** The texts of all queues by their key, in the order of the queue. */
async function textsByKey(cluster: LocalCluster): Promise<Map<number, string[]>> {
  const config: GlobalConfig = loadGlobalConfig(cluster.global_config_path, { onWarning: () => undefined });
  const address = cluster.storeAddress(await cluster.master());
  const client = new RpcClient();
  const found = new Map<number, string[]>();
  for (let queue_id = 0; queue_id < QUEUES; queue_id += 1) {
    for (let next_cursor_id = 0n; ; ) {
      const where = { topic_id: config.topics[0]?.info.topic_id ?? 0, store_id: 1, queue_id };
      const request = encode('GetRequest', { ...where, limit: 1_000, next_cursor_id });
      const { result, body } = await client.call(address, 'store', 'Peek', request);
      // A queue that no key belongs to.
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

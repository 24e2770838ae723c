import { loadGlobalConfig } from '../../../src/ts/config/global_config.js';
import { WIRE_CURSOR_NONE } from '../../../src/ts/protocol/limits.js';
import { RpcClient } from '../../../src/ts/rpc/client/client.js';
import { MasterClient } from '../../../src/ts/rpc/client/master_client.js';
import { StoreClient } from '../../../src/ts/store_client/store_client.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';

/**
 * Fetches and acknowledges the items of all queues of the first store, until at least `count` have arrived and the
 * queues are empty, or until a timeout. Returns the payloads.
 */
export async function drainQueues(global_config_path: string, queues: number, count: number): Promise<string[]> {
  const client = new RpcClient();
  try {
    return await drainWith(new StoreClient(new MasterClient(client)), global_config_path, queues, count);
  } finally {
    await client.close();
  }
}

async function drainWith(
  store_client: StoreClient,
  global_config_path: string,
  queues: number,
  count: number,
): Promise<string[]> {
  const [topic] = loadGlobalConfig(global_config_path).topics;
  const [store] = topic?.stores ?? [];
  if (topic === undefined || store === undefined) throw new Error('the configuration has no store');
  const { signal } = new AbortController();
  const texts: string[] = [];
  const cursors = Array.from({ length: queues }, () => WIRE_CURSOR_NONE);
  const deadline_ms = performance.now() + TEST_TIMEOUT_MS;
  for (let received = 1; received > 0 || texts.length < count; ) {
    if (performance.now() > deadline_ms) break;
    received = 0;
    for (let queue_id = 0; queue_id < queues; queue_id += 1) {
      const route = { topic_id: topic.info.topic_id, store_id: store.store_id, queue_id, addrs: store.addrs };
      const next = cursors[queue_id] ?? WIRE_CURSOR_NONE;
      const { topic_id, store_id } = route;
      const request = { topic_id, store_id, queue_id, consumer_group_id: 1, limit: 1_000 };
      const { response } = await store_client.get(
        route,
        { ...request, prev_cursor_id: next, next_cursor_id: next, wait_ms: 200 },
        signal,
      );
      if (response === undefined) continue;
      cursors[queue_id] = response.next_cursor_id;
      received += response.items.length;
      texts.push(...response.items.map(({ buffer }) => Buffer.from(buffer).toString()));
    }
  }
  return texts;
}

import { loadGlobalConfig } from '../../src/ts/config/global_config.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { MasterClient } from '../../src/ts/rpc/client/master_client.js';
import { StoreClient } from '../../src/ts/store_client/store_client.js';
import { PATIENCE_MS } from '../support/patience.js';

const NO_CURSOR = 0xffff_ffff_ffff_ffffn;

/** Takes and acknowledges from all queues of the first store until so many items came, and nothing more does; returns their contents. */
export async function drained(global_config_path: string, queues: number, count: number): Promise<string[]> {
  const client = new RpcClient();
  try {
    return await drainedBy(new StoreClient(new MasterClient(client)), global_config_path, queues, count);
  } finally {
    await client.close();
  }
}

async function drainedBy(
  store_client: StoreClient,
  global_config_path: string,
  queues: number,
  count: number,
): Promise<string[]> {
  const [topic] = loadGlobalConfig(global_config_path).topics;
  const [store] = topic?.stores ?? [];
  if (topic === undefined || store === undefined) throw new Error('there is a store');
  const { signal } = new AbortController();
  const texts: string[] = [];
  const cursors = Array.from({ length: queues }, () => NO_CURSOR);
  const deadline_ms = performance.now() + PATIENCE_MS;
  for (let came = 1; came > 0 || texts.length < count; ) {
    if (performance.now() > deadline_ms) break;
    came = 0;
    for (let queue_id = 0; queue_id < queues; queue_id += 1) {
      const route = { topic_id: topic.info.topic_id, store_id: store.store_id, queue_id, addrs: store.addrs };
      const next = cursors[queue_id] ?? NO_CURSOR;
      const { topic_id, store_id } = route;
      const place = { topic_id, store_id, queue_id, consumer_group_id: 1, limit: 1_000 };
      const { response } = await store_client.get(
        route,
        { ...place, prev_cursor_id: next, next_cursor_id: next, wait_ms: 200 },
        signal,
      );
      if (response === undefined) continue;
      cursors[queue_id] = response.next_cursor_id;
      came += response.items.length;
      texts.push(...response.items.map(({ buffer }) => Buffer.from(buffer).toString()));
    }
  }
  return texts;
}

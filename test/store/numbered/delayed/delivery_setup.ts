/** What delivery.test.ts shares with its long cases. */
import { join } from 'node:path';
import type { ExecutionContext } from 'ava';
import { reconcile } from '../../../../src/ts/cli/store_tool/reconcile.js';
import { Producer } from '../../../../src/ts/producer/producer.js';
import { RpcClient } from '../../../../src/ts/rpc/client/client.js';
import { Caller } from '../../caller.js';
import { NO_CURSOR } from '../../requests.js';
import { StoreCluster } from '../../store_fixture.js';

/** All items use this key, so they go to the same queue. */
const KEY = 7n;

/** Starts three replicas and their clients. */
export async function setUp(t: ExecutionContext) {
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

/** An item with a fixed key and an optional delay. */
export function item(text: string, when: { readonly delay_ms?: number; readonly deliver_at?: Date } = {}) {
  return { pub_id: 1, handle_id: 1, uin: KEY, buffer: text, ...when };
}

type SetUp = Awaited<ReturnType<typeof setUp>>;

/** Fetches and acknowledges until `count` items have arrived, and returns their texts. */
export async function consume(
  { caller, cluster, queue_id }: SetUp,
  count: number,
  onText = (_: string): void => undefined,
) {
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
export async function assertClean(t: ExecutionContext, { cluster, client, queue_id }: SetUp): Promise<void> {
  await cluster.until('acknowledgements are replicated', () =>
    [0, 1, 2].every((i) => cluster.store(i).cursors_waiting === 0),
  );
  const lines: string[] = [];
  const print = (line: string): void => void lines.push(line);
  t.is(await reconcile({ client, addresses: cluster.addresses, queue_id, print }), 0, lines.join('\n'));
}

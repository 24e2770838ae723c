import { setTimeout as delay } from 'node:timers/promises';
import test from 'ava';
import { Producer } from '../../src/ts/producer/producer.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { EnqueueError } from '../../src/ts/store_client/enqueue_error.js';
import { deploy, fastPollingQueue } from '../support/deployment.js';
import { TEST_TIMEOUT_MS, until } from '../support/waiting.js';

function item(pub_id: number) {
  return { pub_id, handle_id: 1, uin: 7n, buffer: 'x' };
}

/** Enqueues an item, repeating the call until it succeeds. Resolves to the item's queue id. */
async function enqueueWithRetries(producer: Producer, pub_id: number): Promise<number> {
  const deadline_ms = performance.now() + TEST_TIMEOUT_MS;
  for (;;) {
    try {
      return (await producer.enqueue(item(pub_id))).queue_id;
    } catch (error) {
      if (!(error instanceof EnqueueError) || performance.now() > deadline_ms) throw error;
      await delay(20);
    }
  }
}

test('a producer applies new pubs, queues and store assignments from changed configuration files', async (t) => {
  const { global_config_path, configure, stores } = await deploy(t, { stores: 2, pub_ids: [[1], [2]] });
  const producer = new Producer({ global_config_path, connect_timeout_ms: 5_000 });
  t.teardown(() => producer.close());
  t.is(await enqueueWithRetries(producer, 1), 0);
  const error = await t.throwsAsync(producer.enqueue(item(2)), { instanceOf: EnqueueError });
  t.is(error?.ret, RetCode.RANGE_PUB);
  configure({
    queue_infos: [fastPollingQueue(1, '5')],
    pubs: [1, 2].map((pub_id) => ({ pub_id, queue_info_ids: [1], consumer_group_ids: [1] })),
    pub_ids: [[2], [1]],
  });
  t.is(await enqueueWithRetries(producer, 2), 5);
  t.is(stores[0]?.items(5).length, 1, 'pub 2 is routed to the store that now serves it');
  t.is(await enqueueWithRetries(producer, 1), 5);
  t.is(stores[1]?.items(5).length, 1);
  t.is(producer.config_state?.reload_failures, 0);
});

test('keeps its initial configuration if watch_config is false', async (t) => {
  const { global_config_path, configure } = await deploy(t);
  const producer = new Producer({ global_config_path, connect_timeout_ms: 5_000, watch_config: false });
  const other = new Producer({ global_config_path, connect_timeout_ms: 5_000 });
  t.teardown(() => producer.close());
  t.teardown(() => other.close());
  configure({ queue_infos: [fastPollingQueue(1, '5')] });
  await until('the watching producer has reloaded', async () => (await other.enqueue(item(1))).queue_id === 5);
  t.is((await producer.enqueue(item(1))).queue_id, 0);
  t.is(producer.config_state, null);
});

test('rejects an invalid configuration change and logs the reason', async (t) => {
  const lines: string[] = [];
  const { global_config_path, configure } = await deploy(t);
  const producer = new Producer({
    global_config_path,
    connect_timeout_ms: 5_000,
    onWarning: (line) => lines.push(line),
  });
  t.teardown(() => producer.close());
  configure({ pubs: [{ pub_id: 1, queue_info_ids: [77], consumer_group_ids: [1] }] });
  const isRefusal = (line: string): boolean => line.includes('changed configuration refused');
  await until('the refusal is logged', () => lines.some(isRefusal));
  t.regex(lines.find(isRefusal) ?? '', /there is no queue_info 77/);
  t.is((await producer.enqueue(item(1))).queue_id, 0);
  t.is(producer.config_state?.reload_failures, 1);
});

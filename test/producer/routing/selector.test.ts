import test, { type ExecutionContext } from 'ava';
import { loadGlobalConfig, type StoreConfig, type TopicFiles } from '../../../src/ts/config/global_config.js';
import { Selector } from '../../../src/ts/producer/routing/selector.js';
import { EnqueueError } from '../../../src/ts/store_client/enqueue_error.js';
import { type DeploymentOptions, deploy, fastPollingQueue } from '../../support/deployment.js';

const NONE: ReadonlySet<StoreConfig> = new Set();
const item = { pub_id: 1, count: 0, uin: 123n };

async function filesOf(t: ExecutionContext, options: DeploymentOptions): Promise<TopicFiles> {
  const { global_config_path } = await deploy(t, options);
  return loadGlobalConfig(global_config_path).requireTopic('test', { file: 'test', key: 'topic' });
}

test('routes a key to a fixed queue, and retries to the following queues', async (t) => {
  const selector = new Selector(await filesOf(t, { queue_infos: [fastPollingQueue(1, '10-19')] }));
  const queues = [0, 1, 2].map((attempt) => selector.choose(item, 0, attempt, NONE).route.queue_id);
  t.deepEqual(queues, [15, 16, 17]);
});

test('retries use the same queue if producer_retry_switch_queue is 0', async (t) => {
  const options = { topic: { producer_retry_switch_queue: 0 }, queue_infos: [fastPollingQueue(1, '0-9')] };
  const selector = new Selector(await filesOf(t, options));
  const queues = [0, 1, 2].map((attempt) => selector.choose(item, 0, attempt, NONE).route.queue_id);
  t.deepEqual(queues, [5, 5, 5]);
});

test('routes each pub only to the stores that serve it, whichever pub is used first', async (t) => {
  const pubs = [1, 2].map((pub_id) => ({ pub_id, queue_info_ids: [1], consumer_group_ids: [1] }));
  const files = await filesOf(t, { stores: 2, pubs, pub_ids: [[1], [2]] });
  for (const order of [
    [1, 2],
    [2, 1],
  ]) {
    const selector = new Selector(files);
    for (const pub_id of order) {
      for (let uin = 1n; uin < 50n; uin += 1n) {
        t.is(selector.choose({ pub_id, count: 0, uin }, 0, 0, NONE).route.store_id, pub_id);
      }
    }
  }
});

test('retries visit every store once', async (t) => {
  const selector = new Selector(await filesOf(t, { stores: 3 }));
  for (let uin = 1n; uin < 30n; uin += 1n) {
    const tried = new Set<StoreConfig>();
    for (let attempt = 0; attempt < 3; attempt += 1) {
      const { store } = selector.choose({ pub_id: 1, count: 0, uin }, 0, attempt, tried);
      t.false(tried.has(store));
      tried.add(store);
    }
    t.is(tried.size, 3);
  }
});

test('retries use the same store if producer_retry_switch_store is 0', async (t) => {
  const selector = new Selector(await filesOf(t, { stores: 3, topic: { producer_retry_switch_store: 0 } }));
  const first = selector.choose(item, 0, 0, NONE);
  t.is(selector.choose(item, 0, 1, new Set([first.store])).store, first.store);
});

test('routes by the random key if the uin is 0 or handle_by_random_uin is set', async (t) => {
  const queue_infos = [fastPollingQueue(1, '0-9'), fastPollingQueue(2, '20-29', { handle_by_random_uin: 1 })];
  const pubs = [1, 2].map((pub_id) => ({ pub_id, queue_info_ids: [pub_id], consumer_group_ids: [1] }));
  const selector = new Selector(await filesOf(t, { queue_infos, pubs }));
  t.is(selector.choose({ ...item, uin: 0n }, 123, 0, NONE).route.queue_id, 5);
  t.is(selector.choose({ pub_id: 2, count: 0, uin: 7n }, 123, 0, NONE).route.queue_id, 25);
});

test('routes by retry count and fails at the end of the retry chain', async (t) => {
  const queue_infos = [fastPollingQueue(1, '0', { count: 1 }), fastPollingQueue(2, '1', { count: 2 })];
  const pubs = [{ pub_id: 1, queue_info_ids: [1, 2], consumer_group_ids: [1] }];
  const selector = new Selector(await filesOf(t, { queue_infos, pubs }));
  const queues = [0, 1, 2].map((count) => selector.choose({ ...item, count }, 0, 0, NONE).route.queue_id);
  t.deepEqual(queues, [0, 1, 1]);
  const ended = t.throws(() => selector.choose({ ...item, count: 3 }, 0, 0, NONE), { instanceOf: EnqueueError });
  t.is(ended.ret, -10109);
  const unknown = t.throws(() => selector.choose({ ...item, pub_id: 9 }, 0, 0, NONE), { instanceOf: EnqueueError });
  t.is(unknown.ret, -10110);
});

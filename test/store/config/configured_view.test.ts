import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import test, { type ExecutionContext } from 'ava';
import { loadGlobalConfig } from '../../../src/ts/config/global_config.js';
import { scanItem } from '../../../src/ts/protocol/add_request.js';
import { encode } from '../../../src/ts/protocol/messages.js';
import { settingsOf } from '../../../src/ts/store/from_files.js';
import { ConfiguredView } from '../../../src/ts/store/host/config/configured_view.js';
import { TOPIC_ID, testItem } from '../requests.js';

const OWN_ADDRESS = { ip: '127.0.0.1', port: 5200 };
const addrs = [5100, 5200, 5300].map((port) => ({ ip: OWN_ADDRESS.ip, port, paxos_port: port + 1 }));

/** Pub 1 (groups 1, 2) and pub 2 (group 3) share queues 0-9; pub 2 alone has 20-29. Group 2 is ignored. */
async function viewOf(
  t: ExecutionContext,
  pub_ids: readonly number[],
  more_queue_infos: readonly object[] = [],
): Promise<ConfiguredView> {
  const folder = await mkdtemp(join(tmpdir(), 'phxqueue-view-'));
  t.teardown(() => rm(folder, { recursive: true, force: true }));
  const json = (name: string, value: unknown): Promise<void> => writeFile(join(folder, name), JSON.stringify(value));
  await json('global.conf', {
    topic_infos: [
      { topic_id: TOPIC_ID, topic_name: 'test', topic_config_path: 'topic.conf', store_config_path: 'store.conf' },
    ],
  });
  await json('topic.conf', {
    topic: {
      topic_id: TOPIC_ID,
      handle_ids: [1, 2],
      items_byte_size_limit: 5_000,
      store_get_loop_max_time_ms: 7,
      consumer_ignore_consumer_group_ids: [2],
    },
    queue_infos: [{ queue_info_id: 1, ranges: ['0-9'] }, { queue_info_id: 2, ranges: ['20-29'] }, ...more_queue_infos],
    pubs: [
      { pub_id: 1, consumer_group_ids: [1, 2], queue_info_ids: [1] },
      { pub_id: 2, consumer_group_ids: [3], queue_info_ids: [1, 2] },
    ],
    consumer_groups: [1, 2, 3].map((consumer_group_id) => ({ consumer_group_id })),
    skip_infos: [{ uin: 7, consumer_group_id: 1, queue_info_id: 1 }],
  });
  await json('store.conf', { stores: [{ store_id: 4, addrs, pub_ids }] });
  const files = loadGlobalConfig('global.conf', { base: folder }).topicById(TOPIC_ID);
  const store = files?.stores[0];
  if (files === undefined || store === undefined) throw new Error('the store is not there');
  return new ConfiguredView({ topic_id: TOPIC_ID, store_id: store.store_id }, settingsOf(files, store));
}

test("exposes the topic's limits and the id of its store", async (t) => {
  const view = await viewOf(t, []);
  t.is(view.topic_id, TOPIC_ID);
  t.is(view.store_id, 4);
  t.is(view.items_byte_size_limit, 5_000);
  t.is(view.get_loop_max_time_ms, 7);
});

test('a queue that two queue_infos list has the pubs and the skip rules of the last one', async (t) => {
  const view = await viewOf(t, [], [{ queue_info_id: 3, ranges: ['9-10'] }]);
  const item = scanItem(encode('QItem', testItem('x', { meta: { topic_id: TOPIC_ID, handle_id: 2, uin: 7n } })));
  const seen = [8, 9].map((queue_id) => [
    view.isValidQueue(queue_id),
    view.groupsOf(queue_id),
    view.skips(item, queue_id, 1),
  ]);
  t.deepEqual(seen, [
    [true, [1, 3], true],
    [false, [], false],
  ]);
});

test('a queue is valid if any pub uses it, whichever pubs the store serves', async (t) => {
  const view = await viewOf(t, [1]);
  t.deepEqual(
    [0, 9, 10, 20, 29, 30, -1].map((queue_id) => view.isValidQueue(queue_id)),
    [true, true, false, true, true, false, false],
  );
});

test('only non-ignored consumer groups of the served pubs must acknowledge', async (t) => {
  const all = await viewOf(t, []);
  t.deepEqual(all.groupsOf(0), [1, 3]);
  t.deepEqual(all.groupsOf(20), [3]);
  const first = await viewOf(t, [1]);
  t.deepEqual(first.groupsOf(0), [1]);
  t.deepEqual(first.groupsOf(20), []);
  t.deepEqual(first.groupsOf(4711), []);
});

test('finds the address of a replica in the store file', async (t) => {
  const view = await viewOf(t, []);
  t.deepEqual(view.addressOf({ id: 3, host: OWN_ADDRESS.ip, paxos_port: 5301 }), addrs[2]);
  t.is(view.addressOf({ id: 3, host: OWN_ADDRESS.ip, paxos_port: 5302 }), null);
  t.is(view.addressOf({ id: 3, host: '10.0.0.1', paxos_port: 5301 }), null);
});

test('skip rules match on the uin, the queue and the consumer group', async (t) => {
  const view = await viewOf(t, []);
  const fields = (uin: bigint) =>
    scanItem(encode('QItem', testItem('x', { meta: { topic_id: TOPIC_ID, handle_id: 2, uin } })));
  t.true(view.skips(fields(7n), 0, 1));
  t.false(view.skips(fields(8n), 0, 1));
  t.false(view.skips(fields(7n), 20, 1));
  t.false(view.skips(fields(7n), 0, 3));
});

test('the takeover time includes the longest configured pause of a consumer', async (t) => {
  // 10 s, plus twice the longest default pause of 0.2 s.
  t.is((await viewOf(t, [])).takeover_ms, 10_400);
});

// An item that no consumer group would receive must be refused, on every path by which items enter a store.
import test from 'ava';
import { decode, encode, type Init, type QItem } from '../../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../../src/ts/protocol/ret_code.js';
import { RpcClient } from '../../../../src/ts/rpc/client/client.js';
import { ALL_GROUPS, addBody, STORE_ID, TOPIC_ID, testItem } from '../../requests.js';
import { StoreCluster } from '../../store_fixture.js';

const NO_MASK: Init<QItem> = { buffer: Buffer.from('x'), pub_id: 1, meta: { topic_id: TOPIC_ID } };

function itemFor(...groups: number[]): Init<QItem> {
  return testItem('x', { consumer_group_ids: groups.reduce((mask, group) => mask | (1n << BigInt(group - 1)), 0n) });
}

for (const engine of ['portable', 'auto'] as const) {
  test(`engine ${engine}: Add, AddMany and delayed Adds refuse an item that is for no group of its queue`, async (t) => {
    const cluster = await StoreCluster.start(t, {
      replicas: 1,
      engine,
      topic: { consumer_ignore_consumer_group_ids: [3] },
      layout: {
        queue_infos: [0, 1, 2].map((queue) => ({ queue_info_id: queue + 1, ranges: [`${queue}`] })),
        pubs: [[1, 3, 64], [2], []].map((groups, i) => ({
          pub_id: i + 1,
          consumer_group_ids: groups,
          queue_info_ids: [i + 1],
        })),
        consumer_groups: [1, 2, 3, 64].map((consumer_group_id) => ({ consumer_group_id })),
      },
    });
    const [address] = cluster.addresses;
    if (address === undefined) return t.fail('the cluster has a replica');
    const client = new RpcClient({ connect_timeout_ms: 10_000, socket_timeout_ms: 30_000 });
    t.teardown(() => client.close());
    const add = async (body: Uint8Array): Promise<number> => (await client.call(address, 'store', 'Add', body)).result;

    for (const item of [NO_MASK, itemFor(), itemFor(2), itemFor(33)]) {
      t.is(await add(addBody(0, [itemFor(1), item])), RetCode.RANGE_CONSUMER_GROUP);
      const delayed_items = [{ item: encode('QItem', item), delay_ms: 1n }];
      const delayed = encode('AddRequest', { topic_id: TOPIC_ID, store_id: STORE_ID, queue_id: 0, delayed_items });
      t.is(await add(delayed), RetCode.RANGE_CONSUMER_GROUP);
    }
    t.is(await add(addBody(2, [NO_MASK])), RetCode.RANGE_CONSUMER_GROUP);
    t.is(await cluster.metric(0, 'phxqueue_store_items_added_total'), 0);
    t.true(cluster.lines.some((line) => line.includes('an item is addressed to no consumer group of this queue')));

    const adds = [addBody(0, [NO_MASK]), addBody(1, [itemFor(2)])];
    const many = await client.call(address, 'store', 'AddMany', encode('AddManyRequest', { adds }));
    const results = decode('ManyResponse', many.body).answers.map(({ result }) => result);
    t.deepEqual(results, [RetCode.RANGE_CONSUMER_GROUP, RetCode.OK]);

    t.is(await add(addBody(0, [itemFor(1), itemFor(64)])), RetCode.OK, 'items need not share a group');
    t.is(await add(addBody(0, [itemFor(3)])), RetCode.OK, 'an ignored group may have other readers');
    const for_all = testItem('x', { consumer_group_ids: ALL_GROUPS });
    t.is(
      await add(addBody(2, [for_all])),
      RetCode.OK,
      'a pub without consumer groups accepts items, for a group that is added later',
    );
  });
}

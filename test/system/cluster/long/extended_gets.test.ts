/**
 * Tests two extension fields of Get while replicas are killed. With `durable`, the reply waits until the
 * acknowledgement is replicated. With `stale`, any replica answers from its own copy of the queue.
 */
import test, { type ExecutionContext } from 'ava';
import type { LocalCluster } from '../../../../harness/local_cluster.js';
import { decode, encode, type GetRequest, type GetResponse, type Init } from '../../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../../src/ts/protocol/ret_code.js';
import { RpcClient } from '../../../../src/ts/rpc/client/client.js';
import { NO_CURSOR, STORE_ID, TOPIC_ID } from '../../../store/requests.js';
import { IS_SOAK } from '../../../support/tiers.js';
import { LENIENT_PROPOSE_LIMITS, NO_LEADER_BALANCING } from '../../../support/topic_settings.js';
import { deploy, waitForReadyz } from '../fixture.js';

const KILLS = IS_SOAK ? 3 : 1;
const ITEMS = 200;
const FETCHED = 20;
const CONSUMER_GROUP = 1;

/** Long enough that no master's lease expires on a busy machine. */
const LEASE_MS = 2_000;
const OPTIONS = {
  consumers: 0,
  queues: 1,
  lease_ms: LEASE_MS,
  topic: { ...LENIENT_PROPOSE_LIMITS, ...NO_LEADER_BALANCING },
};
const NO_CURSORS = { prev_cursor_id: NO_CURSOR, next_cursor_id: NO_CURSOR };

type Get = (store: number, changes: Init<GetRequest>) => Promise<GetResponse>;

function makeGet(t: ExecutionContext, cluster: LocalCluster): Get {
  const client = new RpcClient();
  t.teardown(() => client.close());
  return async (store, changes) => {
    const request = { topic_id: TOPIC_ID, store_id: STORE_ID, queue_id: 0, consumer_group_id: CONSUMER_GROUP };
    const body = encode('GetRequest', { ...request, ...NO_CURSORS, limit: FETCHED, ...changes });
    const reply = await client.call(cluster.storeAddress(store), 'store', 'Get', body);
    t.is(reply.result, RetCode.OK);
    return decode('GetResponse', reply.body);
  };
}

test.serial('a durable acknowledgement survives an immediate kill of the master', async (t) => {
  const { cluster, load } = await deploy(t, OPTIONS);
  const get = makeGet(t, cluster);
  await load.run(ITEMS);
  for (let kill = 0; kill < KILLS; kill += 1) {
    const master = await cluster.master();
    const fetched = await get(master, {});
    t.is(fetched.items.length, FETCHED);
    const acknowledged_cursor = fetched.next_cursor_id;
    const acknowledgement = {
      prev_cursor_id: acknowledged_cursor,
      next_cursor_id: acknowledged_cursor,
      limit: 0,
      durable: true,
    };
    t.is((await get(master, acknowledgement)).prev_cursor_id, acknowledged_cursor);
    await cluster.stores[master]?.kill();
    const resumed = await get(await cluster.master(), {});
    t.is(resumed.prev_cursor_id, acknowledged_cursor);
    t.is(resumed.items[0]?.cursor_id, acknowledged_cursor + 1n);
    cluster.stores[master]?.start();
    await cluster.storeReady(master);
  }
});

test.serial('every replica answers a stale Get, even without a majority, and no cursor moves', async (t) => {
  const { cluster, load } = await deploy(t, OPTIONS);
  const get = makeGet(t, cluster);
  await load.run(ITEMS);
  const everything = { limit: 2 * ITEMS, stale: true };
  const items: GetResponse['items'][] = [];
  for (const store of [0, 1, 2]) {
    let seen = await get(store, everything);
    while (seen.items.length < ITEMS) seen = await get(store, everything);
    items.push(seen.items);
  }
  t.deepEqual(items[1], items[0]);
  t.deepEqual(items[2], items[0]);
  const master = await cluster.master();
  const fetched = await get(master, {});
  t.is(fetched.items[0]?.cursor_id, 1n, 'nothing was acknowledged');
  for (const [store, server] of cluster.stores.entries()) if (store !== master) await server.kill();
  t.true(await waitForReadyz(cluster, master, /without a master/));
  t.is((await get(master, everything)).items.length, ITEMS);
});

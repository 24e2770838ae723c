/** What a node confirms without the catalog. test/system/serve/long/stores_faults.test.ts stops the catalog's store for real. */
import test, { type ExecutionContext } from 'ava';
import { problemOf } from '../../../src/ts/gateway/api/problem.js';
import type { Call } from '../../../src/ts/gateway/api/route.js';
import { ROUTES } from '../../../src/ts/gateway/api/routes.js';
import { QueueError } from '../../../src/ts/protocol/queues/errors.js';
import { StoreDownError } from '../../../src/ts/store_client/queues/connection/store_outages.js';
import { like } from '../../support/like.js';
import { startVirtual } from '../../support/virtual_store.js';

const UNAVAILABLE = { reason: 'unavailable' };

/** Creates the queue "orders". The client then knows only its entry, and every change of the catalog fails. */
async function setUp(t: ExecutionContext) {
  const { client, run } = startVirtual(t);
  const { queue } = await run(client.catalog.createQueue('orders', { max_attempts: 3 }));
  const down = () => Promise.reject(new QueueError('unavailable', 'store 1 is down'));
  Object.assign(client.catalog, {
    withoutCatalog: () => queue,
    lacksTags: () => true,
    unlessDown: async (_read: unknown, fallback: unknown) => fallback,
    createQueue: down,
    putGroup: down,
    updateGroup: down,
    listQueues: down,
  });
  return async (name: string, request: object, is_admin = true) => {
    const route = ROUTES.find((each) => each.name === name);
    const [caller, exchange] = [{ may: () => is_admin }, { beginChange: async () => ({}) }];
    const call = { client, caller, exchange, params: { queue: 'orders', group: 'default' }, ...request };
    return run(Promise.resolve(route?.handle(call as unknown as Call)));
  };
}

test('a queue is confirmed only if it has the given settings', async (t) => {
  const call = await setUp(t);
  like(t, await call('createQueue', { body: { max_attempts: 3 } }), { name: 'orders' });
  like(t, await t.throwsAsync(call('createQueue', { body: { max_attempts: 4 } })), UNAVAILABLE);
});

test('tags that the node cannot read are not reported as different', async (t) => {
  const call = await setUp(t);
  await t.throwsAsync(call('createQueue', { body: { tags: { team: 'a' } } }, false), { code: 'unavailable' });
});

test('a group is confirmed only if the request would change nothing', async (t) => {
  const call = await setUp(t);
  like(t, await call('putGroup', { body: { paused: false } }), { name: 'default' });
  const changes = [{ body: { paused: true } }, { body: { max_attempts: 4 } }];
  for (const request of [...changes, { body: {}, params: { queue: 'orders', group: 'new' } }]) {
    like(t, await t.throwsAsync(call('putGroup', request)), UNAVAILABLE);
  }
});

test("a client's test of its connection succeeds, and any other listing fails", async (t) => {
  const call = await setUp(t);
  t.deepEqual(await call('listQueues', { query: { limit: 1, counts: false } }), {
    queues: [],
    next: null,
    partial: true,
  });
  like(t, await t.throwsAsync(call('listQueues', { query: { limit: 2, counts: false } })), UNAVAILABLE);
});

test('the problem of a store that is down names the store, so that a client does not wait for it', (t) => {
  like(t, problemOf(new StoreDownError(2, false)), { code: 'unavailable', down_store: 2 });
});

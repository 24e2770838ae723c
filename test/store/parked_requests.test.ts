/** Sends Adds as a C++ producer does, while leadership moves from replica to replica. */
import test from 'ava';
import { type Addr, decode } from '../../src/ts/protocol/messages.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { TEST_TIMEOUT_MS } from '../support/waiting.js';
import { Caller } from './caller.js';
import { addBody, testItem } from './requests.js';
import { StoreCluster } from './store_fixture.js';

const TRANSFERS = 6;
/** A stall may outlast the time for which a request is parked, and spoil one transfer. */
const SPOILED_MAX = 1;

test('a client that makes one attempt for each replica, without pauses, is served during transfers', async (t) => {
  const cluster = await StoreCluster.start(t, { replicas: 3 });
  const { addresses } = cluster;
  const caller = new Caller(t, cluster);
  const rpc = new RpcClient({ socket_timeout_ms: TEST_TIMEOUT_MS, connect_timeout_ms: TEST_TIMEOUT_MS });
  t.teardown(() => rpc.close());
  const body = addBody(0, [testItem('item')]);
  let stored = 0;

  async function add(first: number): Promise<boolean> {
    for (let attempts = 0, at = first; attempts < addresses.length; attempts += 1) {
      const reply = await rpc.call(addresses[at] as Addr, 'store', 'Add', body);
      if (reply.result === RetCode.OK) return true;
      const named = addresses.findIndex(({ port }) => port === decode('AddResponse', reply.body).redirect_addr?.port);
      at = named === -1 ? (at + 1) % addresses.length : named;
    }
    return false;
  }

  const spoiled = new Set<number>();
  for (let round = 0; round < TRANSFERS; round += 1) {
    let is_done = false;
    const senders = [0, 1, 2, 0, 1, 2].map(async (first) => {
      while (!is_done) {
        if (await add(first)) stored += 1;
        else spoiled.add(round);
      }
    });
    await caller.handOver((round % addresses.length) + 1).finally(() => {
      is_done = true;
    });
    await Promise.all(senders);
  }
  t.true(spoiled.size <= SPOILED_MAX, `Adds failed during ${spoiled.size} transfers`);
  t.is((await caller.getAll(0)).items.length, stored, 'a parked Add is stored once');
});

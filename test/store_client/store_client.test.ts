// A request buffer may be reused only after the server has received all of it.
import test from 'ava';
import { encode } from '../../src/ts/protocol/messages.js';
import { RpcClient } from '../../src/ts/rpc/client/client.js';
import { MasterClient } from '../../src/ts/rpc/client/master_client.js';
import { StoreClient } from '../../src/ts/store_client/store_client.js';
import { FakeStore } from '../support/fake_store.js';

const ITEM_BYTES = 200_000;
const QUEUES = 3;
const ROUNDS = 3;

test('concurrent large requests do not overwrite each other', async (t) => {
  const store = await FakeStore.start(1, 1);
  t.teardown(() => store.stop());
  store.supports_add_many = true;
  const rpc = new RpcClient({ connect_timeout_ms: 5_000 });
  t.teardown(() => rpc.close());
  const client = new StoreClient(new MasterClient(rpc));
  const [addr] = store.addrs;
  if (addr === undefined) return t.fail('the fake store has no replica');
  const { signal } = new AbortController();
  const textOf = (queue_id: number, round: number): string => `${queue_id}${round}`.repeat(ITEM_BYTES / 2);
  for (let round = 0; round < ROUNDS; round += 1) {
    // All requests of a round are encoded before the first one is sent.
    const adds = Array.from({ length: QUEUES }, (_, queue_id) => {
      const route = { topic_id: 1000, store_id: 1, queue_id, addrs: store.addrs };
      const items = [encode('QItem', { buffer: Buffer.from(textOf(queue_id, round)) })];
      return client.addMany(addr, [{ route, items, options: {} }], signal);
    });
    await Promise.all(adds.flat());
  }
  for (let queue_id = 0; queue_id < QUEUES; queue_id += 1) {
    const sent = Array.from({ length: ROUNDS }, (_, round) => textOf(queue_id, round));
    t.true(store.texts(queue_id).join() === sent.join(), `queue ${queue_id}`);
  }
});

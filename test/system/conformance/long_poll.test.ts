/** Tests long polls (field 1000) and durable acknowledgements (field 1001) over raw HTTP. */
import test from 'ava';
import { WIRE_CURSOR_NONE } from '../../../src/ts/protocol/limits.js';
import { decode, encode } from '../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { testItem } from '../../store/requests.js';
import { startWaiting, store, untilWaiting, WAIT_MS } from './long_poll_setup.js';
import { acknowledging, callOn, type Reply, type StoreUnderTest, texts } from './store_under_test.js';

async function addAtMaster(queue: number, ...items: Parameters<StoreUnderTest['addBody']>[1]): Promise<number> {
  return (await store.call('Add', store.addBody(queue, items), await store.cluster.master())).result;
}

test.serial(
  'wait_ms: a waiting Get returns the first items that are appended for its queue and consumer group',
  async (t) => {
    const queue = store.freshQueue();
    const { answer } = await startWaiting(t, queue);
    t.is(await addAtMaster(queue + 100, 'elsewhere'), RetCode.OK);
    t.is(await addAtMaster(queue, testItem('for group 2', { consumer_group_ids: 2n })), RetCode.OK);
    t.is(await addAtMaster(queue, 'a', 'b'), RetCode.OK);
    const { result, body } = await answer;
    t.is(result, RetCode.OK);
    t.deepEqual(texts(decode('GetResponse', body)), ['a', 'b']);
  },
);

test.serial('wait_ms: a Get that times out returns an ordinary empty reply', async (t) => {
  const queue = store.freshQueue();
  const body = store.getBody(queue, { wait_ms: 50 });
  const answer = await store.call('Get', body, await store.cluster.master());
  t.is(answer.result, RetCode.OK);
  const { items, next_cursor_id } = decode('GetResponse', answer.body);
  t.deepEqual([items.length, next_cursor_id], [0, WIRE_CURSOR_NONE]);
});

test.serial('wait_ms: an item that becomes due ends the wait', async (t) => {
  const queue = store.freshQueue();
  const now_ms = Date.now();
  const at = (ms: number) => ({ atime: BigInt(Math.floor(ms / 1000)), atime_ms: ms % 1000 });
  await addAtMaster(queue, testItem('young', at(now_ms)));
  const connection = await store.connect(await store.cluster.master());
  t.teardown(() => connection.close());
  const get = store.getBody(queue, { wait_ms: WAIT_MS, ...at(now_ms - 1_500) });
  t.deepEqual(texts(decode('GetResponse', (await callOn(connection, 'Get', get)).body)), ['young']);
});

/** Returns the result code and payloads of each part of a GetMany reply. */
function partsOf({ result, body }: Reply): (string | number)[][] {
  if (result !== RetCode.OK) return [[result]];
  return decode('ManyResponse', body).answers.map((part) => [
    part.result,
    ...texts(decode('GetResponse', part.response)),
  ]);
}

test.serial('GetMany: all Gets wait together, until one of the queues gets an item', async (t) => {
  const queues = [store.freshQueue(), store.freshQueue(), store.freshQueue()];
  const master = await store.cluster.master();
  const gets = queues.map((queue) => store.getBody(queue, { wait_ms: WAIT_MS }));
  const connection = await store.connect(master);
  t.teardown(() => connection.close());
  const answer = callOn(connection, 'GetMany', encode('GetManyRequest', { gets }));
  await untilWaiting(master, 3);
  await addAtMaster(queues[1] ?? 0, 'a', 'b');
  t.deepEqual(partsOf(await answer), [[0], [0, 'a', 'b'], [0]]);
  await untilWaiting(master, 0);
  const [follower] = [0, 1, 2].filter((replica) => replica !== master);
  const from_follower = await store.call('GetMany', encode('GetManyRequest', { gets }), follower);
  t.deepEqual(partsOf(from_follower), [[RetCode.NOT_MASTER], [RetCode.NOT_MASTER], [RetCode.NOT_MASTER]]);
  t.deepEqual(partsOf(await store.call('GetMany', '', master)), []);
});

test.serial('wait_ms: the wait ends when the client disconnects', async (t) => {
  const { connection } = await startWaiting(t, store.freshQueue());
  connection.close();
  await untilWaiting(await store.cluster.master(), 0);
  t.pass();
});

test.serial('wait_ms: a Get acknowledges before it starts to wait', async (t) => {
  const queue = store.freshQueue();
  const master = await store.cluster.master();
  await addAtMaster(queue, 'a');
  const first = decode('GetResponse', (await store.call('Get', store.getBody(queue), master)).body);
  const { connection } = await startWaiting(t, queue, acknowledging(first));
  const other = decode('GetResponse', (await store.call('Get', store.getBody(queue, { random: true }), master)).body);
  t.is(other.prev_cursor_id, first.next_cursor_id);
  connection.close();
});

test.serial('durable: the reply is sent after a majority has stored the acknowledgement', async (t) => {
  const queue = store.freshQueue();
  const master = await store.cluster.master();
  await addAtMaster(queue, 'a', 'b');
  const first = decode('GetResponse', (await store.call('Get', store.getBody(queue, { limit: 1 }), master)).body);
  const body = store.getBody(queue, { ...acknowledging(first), limit: 0, durable: true });
  t.is((await store.call('Get', body, master)).result, RetCode.OK);
  await store.cluster.stores[master]?.kill();
  const new_master = await store.cluster.master();
  const got = decode('GetResponse', (await store.call('Get', store.getBody(queue), new_master)).body);
  t.deepEqual(texts(got), ['b']);
  store.cluster.stores[master]?.start();
  await store.cluster.storeReady(master);
});

test.serial('durable: -10318 PROPOSE_TIMEOUT if no majority stores the acknowledgement', async (t) => {
  const queue = store.freshQueue();
  const master = await store.cluster.master();
  await addAtMaster(queue, 'a');
  const first = decode('GetResponse', (await store.call('Get', store.getBody(queue), master)).body);
  const followers = [0, 1, 2].filter((replica) => replica !== master);
  for (const replica of followers) store.cluster.stores[replica]?.signal('SIGSTOP');
  const { result } = await store.call('Get', store.getBody(queue, { ...acknowledging(first), durable: true }), master);
  for (const replica of followers) store.cluster.stores[replica]?.signal('SIGCONT');
  t.is(result, RetCode.PROPOSE_TIMEOUT);
});

test.serial('wait_ms: a master without a majority ends the waits when its lease expires', async (t) => {
  const { answer } = await startWaiting(t, store.freshQueue());
  const master = await store.cluster.master();
  await Promise.all([0, 1, 2].map((replica) => (replica === master ? null : store.cluster.stores[replica]?.kill())));
  t.is((await answer).result, RetCode.NO_MASTER);
});

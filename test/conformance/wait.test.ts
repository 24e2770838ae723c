/** Gets that wait for items (field 1000), and durable acknowledgements (field 1001), over raw HTTP. */
import test, { type ExecutionContext } from 'ava';
import { decode, encode, type GetRequest, type Init } from '../../src/ts/protocol/messages.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { testItem } from '../store/requests.js';
import { until } from '../support/patience.js';
import type { RawConnection } from '../support/raw_connection.js';
import { type Answer, answerOf, behind, StoreUnderTest, texts } from './store_under_test.js';

/** Longer than any of these tests takes. */
const WAIT_MS = 30_000;
/** So long that nobody loses a lease, or stores an Add too late, for want of a processor. */
const LEASE_MS = 4_000;
let store: StoreUnderTest;

test.before(async () => {
  store = await StoreUnderTest.start({
    stores: 3,
    lease_ms: LEASE_MS,
    topic: { store_paxos_propose_timeout_ms: LEASE_MS / 2 },
  });
});
test.after.always(() => store?.stop());

interface WaitingGet {
  readonly connection: RawConnection;
  readonly answer: Promise<Answer>;
}

/** A Get at the master that waits. */
async function startWaiting(t: ExecutionContext, queue: number, changes: Init<GetRequest> = {}): Promise<WaitingGet> {
  const master = await store.cluster.master();
  const connection = await store.connect(master);
  t.teardown(() => connection.close());
  const answer = answerOf(connection, 'Get', store.getBody(queue, { wait_ms: WAIT_MS, ...changes }));
  // A test that ends early closes the connection.
  answer.catch(() => undefined);
  await untilWaiting(master, 1);
  return { connection, answer };
}

function untilWaiting(master: number, gets: number): Promise<void> {
  return until(`${gets} Gets wait`, async () => (await store.metric('phxqueue_store_gets_waiting', master)) === gets);
}

/** Where the other stores take requests. */
function portsBut(master: number): number[] {
  return [0, 1, 2].filter((replica) => replica !== master).map((replica) => store.cluster.storeAddress(replica).port);
}

async function addAtMaster(queue: number, ...items: Parameters<StoreUnderTest['addBody']>[1]): Promise<number> {
  return (await store.call('Add', store.addBody(queue, items), await store.cluster.master())).result;
}

test.serial('wait_ms: a Get that found nothing is answered with what is appended to its queue', async (t) => {
  const queue = store.freshQueue();
  const { answer } = await startWaiting(t, queue);
  t.is(await addAtMaster(queue + 100, 'elsewhere'), RetCode.OK);
  t.is(await addAtMaster(queue, testItem('for group 2', { consumer_group_ids: 2n })), RetCode.OK);
  t.is(await addAtMaster(queue, 'a', 'b'), RetCode.OK);
  const { result, body } = await answer;
  t.is(result, RetCode.OK);
  t.deepEqual(texts(decode('GetResponse', body)), ['a', 'b']);
});

test.serial('wait_ms: without items the answer comes when the time is over, as if it had come at once', async (t) => {
  const queue = store.freshQueue();
  const body = store.getBody(queue, { wait_ms: 50 });
  const answer = await store.call('Get', body, await store.cluster.master());
  t.is(answer.result, RetCode.OK);
  const { items, next_cursor_id } = decode('GetResponse', answer.body);
  t.deepEqual([items.length, next_cursor_id], [0, 2n ** 64n - 1n]);
});

test.serial('wait_ms: an item that becomes due ends the wait', async (t) => {
  const queue = store.freshQueue();
  const now_ms = Date.now();
  const at = (ms: number) => ({ atime: BigInt(Math.floor(ms / 1000)), atime_ms: ms % 1000 });
  await addAtMaster(queue, testItem('young', at(now_ms)));
  const connection = await store.connect(await store.cluster.master());
  t.teardown(() => connection.close());
  const get = store.getBody(queue, { wait_ms: WAIT_MS, ...at(now_ms - 1_500) });
  t.deepEqual(texts(decode('GetResponse', (await answerOf(connection, 'Get', get)).body)), ['young']);
});

/** Code and items of each part of the answer to a GetMany. */
function partsOf({ result, body }: Answer): (string | number)[][] {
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
  const answer = answerOf(connection, 'GetMany', encode('GetManyRequest', { gets }));
  await untilWaiting(master, 3);
  await addAtMaster(queues[1] ?? 0, 'a', 'b');
  t.deepEqual(partsOf(await answer), [[0], [0, 'a', 'b'], [0]]);
  await untilWaiting(master, 0);
  const [follower] = [0, 1, 2].filter((replica) => replica !== master);
  const elsewhere = await store.call('GetMany', encode('GetManyRequest', { gets }), follower);
  t.deepEqual(partsOf(elsewhere), [[RetCode.NOT_MASTER], [RetCode.NOT_MASTER], [RetCode.NOT_MASTER]]);
  t.deepEqual(partsOf(await store.call('GetMany', '', master)), []);
});

test.serial('wait_ms: a client that goes away waits no longer', async (t) => {
  const { connection } = await startWaiting(t, store.freshQueue());
  connection.close();
  await untilWaiting(await store.cluster.master(), 0);
  t.pass();
});

test.serial('wait_ms: the acknowledgement does not wait', async (t) => {
  const queue = store.freshQueue();
  const master = await store.cluster.master();
  await addAtMaster(queue, 'a');
  const first = decode('GetResponse', (await store.call('Get', store.getBody(queue), master)).body);
  const { connection } = await startWaiting(t, queue, behind(first));
  const other = decode('GetResponse', (await store.call('Get', store.getBody(queue, { random: true }), master)).body);
  t.is(other.prev_cursor_id, first.next_cursor_id);
  connection.close();
});

test.serial('durable: the answer comes once a majority has stored the acknowledgement', async (t) => {
  const queue = store.freshQueue();
  const master = await store.cluster.master();
  await addAtMaster(queue, 'a', 'b');
  const first = decode('GetResponse', (await store.call('Get', store.getBody(queue, { limit: 1 }), master)).body);
  const body = store.getBody(queue, { ...behind(first), limit: 0, durable: true });
  t.is((await store.call('Get', body, master)).result, RetCode.OK);
  await store.cluster.stores[master]?.kill();
  const then = await store.cluster.master();
  const got = decode('GetResponse', (await store.call('Get', store.getBody(queue), then)).body);
  t.deepEqual(texts(got), ['b']);
  store.cluster.stores[master]?.start();
  await store.cluster.storeReady(master);
});

test.serial('durable: -10318 PROPOSE_TIMEOUT where no majority stores it', async (t) => {
  const queue = store.freshQueue();
  const master = await store.cluster.master();
  await addAtMaster(queue, 'a');
  const first = decode('GetResponse', (await store.call('Get', store.getBody(queue), master)).body);
  const followers = [0, 1, 2].filter((replica) => replica !== master);
  for (const replica of followers) store.cluster.stores[replica]?.signal('SIGSTOP');
  const { result } = await store.call('Get', store.getBody(queue, { ...behind(first), durable: true }), master);
  for (const replica of followers) store.cluster.stores[replica]?.signal('SIGCONT');
  t.is(result, RetCode.PROPOSE_TIMEOUT);
});

test.serial('wait_ms: a store that stops, or is no master any more, sends those who wait to another one', async (t) => {
  const master = await store.cluster.master();
  const { answer } = await startWaiting(t, store.freshQueue());
  const stopped = store.cluster.stores[master]?.stop();
  const { result, body } = await answer;
  const port = decode('AddResponse', body).redirect_addr?.port;
  if (result === RetCode.NOT_MASTER) t.true(portsBut(master).includes(port ?? 0));
  else t.is(result, RetCode.NO_MASTER, 'it has handed the leadership over, and does not know yet who took it');
  await stopped;
  store.cluster.stores[master]?.start();
  await store.cluster.storeReady(master);
});

test.serial('wait_ms: a master without a majority ends the waits with its lease', async (t) => {
  const { answer } = await startWaiting(t, store.freshQueue());
  const master = await store.cluster.master();
  await Promise.all([0, 1, 2].map((replica) => (replica === master ? null : store.cluster.stores[replica]?.kill())));
  t.is((await answer).result, RetCode.NO_MASTER);
});

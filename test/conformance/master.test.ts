/** Who answers, and what the others say: three replicas, over raw HTTP. */
import test from 'ava';
import { decode } from '../../src/ts/protocol/messages.js';
import { RetCode } from '../../src/ts/protocol/ret_code.js';
import { until } from '../support/patience.js';
import { type Answer, answerOf, behind, StoreUnderTest, texts } from './store_under_test.js';

/** So long that nobody loses a lease, or stores an Add too late, for want of a processor. */
const LEASE_MS = 4_000;
const PROPOSE_TIMEOUT_MS = 2_000;
/** Instances that are on their way at a time (DEFAULT_CORE_OPTIONS). */
const WINDOW = 16;
const WAITING_MAX = 6;
let store: StoreUnderTest;

test.before(async () => {
  store = await StoreUnderTest.start({
    stores: 3,
    lease_ms: LEASE_MS,
    topic: {
      store_paxos_propose_timeout_ms: PROPOSE_TIMEOUT_MS,
      store_paxos_max_hold_threads: WAITING_MAX / 2,
      store_paxos_batch_count: 2,
    },
  });
});
test.after.always(() => store?.stop());

function followersOf(master: number): number[] {
  return [0, 1, 2].filter((replica) => replica !== master);
}

/** Calls the replicas in turn until the master answers. */
async function callMaster(method: string, body: Uint8Array): Promise<Answer & { replica: number }> {
  let found: (Answer & { replica: number }) | null = null;
  await until(`a master answers ${method}`, async () => {
    for (const replica of [0, 1, 2]) {
      if (!(store.cluster.stores[replica]?.running ?? false)) continue;
      const answer = await store.call(method, body, replica);
      if (answer.result !== RetCode.NOT_MASTER && answer.result !== RetCode.NO_MASTER) found = { ...answer, replica };
    }
    return found !== null;
  });
  return found ?? { result: RetCode.SYS, status_line: '', body: Buffer.alloc(0), replica: -1 };
}

test.serial('10102 NOT_MASTER: another replica names the master, with the address of the configuration', async (t) => {
  const queue = store.freshQueue();
  const { result, replica: master } = await callMaster('Add', store.addBody(queue, ['x']));
  t.is(result, RetCode.OK);
  for (const replica of followersOf(master)) {
    for (const [method, body] of [
      ['Add', store.addBody(queue, ['x'])],
      ['Get', store.getBody(queue)],
    ] as const) {
      const answer = await store.call(method, body, replica);
      t.is(answer.result, RetCode.NOT_MASTER);
      t.deepEqual(decode('AddResponse', answer.body).redirect_addr, store.cluster.storeAddress(master));
    }
  }
});

test.serial('what is wrong with a request is said by every replica, before it sends to the master', async (t) => {
  for (const replica of [0, 1, 2]) {
    t.is((await store.call('Add', store.addBody(9_999, ['x']), replica)).result, RetCode.RANGE_PUB);
    t.is((await store.call('Add', store.addBody(9_999, []), replica)).result, RetCode.OK);
    t.is((await store.call('Get', store.getBody(0, { topic_id: 7 }), replica)).result, RetCode.RANGE_TOPIC);
  }
});

test.serial('-10318 PROPOSE_TIMEOUT: no majority stored an Add in time; it may still be stored', async (t) => {
  const queue = store.freshQueue();
  const master = await store.cluster.master();
  for (const replica of followersOf(master)) store.cluster.stores[replica]?.signal('SIGSTOP');
  const { result } = await store.call('Add', store.addBody(queue, ['late']), master);
  for (const replica of followersOf(master)) store.cluster.stores[replica]?.signal('SIGCONT');
  t.is(result, RetCode.PROPOSE_TIMEOUT);
  // It was on its way, so it is there once the others are.
  const { result: then } = await callMaster('Add', store.addBody(queue, ['then']));
  t.is(then, RetCode.OK);
  const got = decode('GetResponse', (await callMaster('Get', store.getBody(queue))).body);
  t.deepEqual(texts(got), ['late', 'then']);
});

test.serial(
  '-10319 PROPOSE_FAST_REJECT: what does not fit into the queue of a Paxos group is refused at once',
  async (t) => {
    const queue = store.freshQueue();
    const master = await store.cluster.master();
    // All that wait at the end of a turn share an instance: one more than fits, however they arrive.
    const adds = (WINDOW + 1) * WAITING_MAX + 1;
    const connections = await Promise.all(Array.from({ length: adds }, () => store.connect(master)));
    for (const replica of followersOf(master)) store.cluster.stores[replica]?.signal('SIGSTOP');
    const results: number[] = [];
    const answers = connections.map(async (connection, index) => {
      results.push((await answerOf(connection, 'Add', store.addBody(queue, [String(index)]))).result);
    });
    await Promise.all(answers);
    for (const replica of followersOf(master)) store.cluster.stores[replica]?.signal('SIGCONT');
    for (const connection of connections) connection.close();
    t.deepEqual(
      [...new Set(results)],
      [RetCode.PROPOSE_FAST_REJECT, RetCode.PROPOSE_TIMEOUT],
      'the refusals come first',
    );
    const refused = results.filter((result) => result === RetCode.PROPOSE_FAST_REJECT).length;
    t.true(refused >= 1, 'how many depends on how many share an instance');
    await until('what was on its way is there', async () => {
      const got = decode('GetResponse', (await callMaster('Get', store.getBody(queue))).body);
      return got.items.length > 0;
    });
    const got = decode('GetResponse', (await callMaster('Get', store.getBody(queue, { consumer_group_id: 2 }))).body);
    t.true(got.items.length <= results.length - refused, 'nothing that was refused is stored');
  },
);

test.serial('a group resumes behind its acknowledgement when another replica becomes master', async (t) => {
  const queue = store.freshQueue();
  await callMaster('Add', store.addBody(queue, ['a', 'b', 'c']));
  const { body, replica: master } = await callMaster('Get', store.getBody(queue, { limit: 1 }));
  const first = decode('GetResponse', body);
  const place = behind(first);
  const second = decode('GetResponse', (await callMaster('Get', store.getBody(queue, { ...place, limit: 1 }))).body);
  t.deepEqual(texts(second), ['b']);
  await until(
    'the acknowledgement is replicated',
    async () => (await store.metric('phxqueue_store_cursors_waiting', master)) === 0,
  );
  await store.cluster.stores[master]?.kill();
  const then = await callMaster('Get', store.getBody(queue, { ...behind(second), limit: 100 }));
  t.not(then.replica, master);
  const got = decode('GetResponse', then.body);
  t.deepEqual(texts(got), ['b', 'c'], 'the new master does not know what the old one had handed out');
  t.is(got.prev_cursor_id, first.next_cursor_id);
  store.cluster.stores[master]?.start();
  await store.cluster.storeReady(master);
});

test.serial('10105 NO_MASTER: without a majority nothing is added or handed out', async (t) => {
  const queue = store.freshQueue();
  await callMaster('Add', store.addBody(queue, ['x']));
  const master = await store.cluster.master();
  await Promise.all(followersOf(master).map((replica) => store.cluster.stores[replica]?.kill()));
  await until('the lease is over', async () => {
    return (await store.call('Get', store.getBody(queue), master)).result === RetCode.NO_MASTER;
  });
  const added = await store.call('Add', store.addBody(queue, ['x']), master);
  t.is(added.result, RetCode.NO_MASTER);
  t.deepEqual(decode('AddResponse', added.body).redirect_addr, { ip: '', port: 0, paxos_port: 0 });
  t.is((await store.call('Add', store.addBody(queue, []), master)).result, RetCode.OK);
});

/** Tests the replies of the master and the followers of a three-replica store, over raw HTTP. */
import test from 'ava';
import { decode } from '../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { until } from '../../support/waiting.js';
import { callMaster, store, WAITING_MAX } from './master_setup.js';
import { callOn, texts } from './store_under_test.js';

/** The number of Paxos instances that can be in flight, as in DEFAULT_CORE_OPTIONS. */
const WINDOW = 16;

function followersOf(master: number): number[] {
  return [0, 1, 2].filter((replica) => replica !== master);
}

test.serial("10102 NOT_MASTER: a follower redirects to the master's configured address", async (t) => {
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

test.serial('every replica validates a request before it redirects', async (t) => {
  for (const replica of [0, 1, 2]) {
    t.is((await store.call('Add', store.addBody(9_999, ['x']), replica)).result, RetCode.RANGE_PUB);
    t.is((await store.call('Add', store.addBody(9_999, []), replica)).result, RetCode.OK);
    t.is((await store.call('Get', store.getBody(0, { topic_id: 7 }), replica)).result, RetCode.RANGE_TOPIC);
  }
});

test.serial(
  '-10318 PROPOSE_TIMEOUT: no majority stored the Add in time, but it may still be stored later',
  async (t) => {
    const queue = store.freshQueue();
    const master = await store.cluster.master();
    for (const replica of followersOf(master)) store.cluster.stores[replica]?.signal('SIGSTOP');
    const { result } = await store.call('Add', store.addBody(queue, ['late']), master);
    for (const replica of followersOf(master)) store.cluster.stores[replica]?.signal('SIGCONT');
    t.is(result, RetCode.PROPOSE_TIMEOUT);
    // The Add was already proposed, so it is chosen once the followers resume.
    const { result: later_result } = await callMaster('Add', store.addBody(queue, ['then']));
    t.is(later_result, RetCode.OK);
    const got = decode('GetResponse', (await callMaster('Get', store.getBody(queue))).body);
    t.deepEqual(texts(got), ['late', 'then']);
  },
);

test.serial(
  '-10319 PROPOSE_FAST_REJECT: an Add is refused at once if the proposal queue of its Paxos group is full',
  async (t) => {
    const queue = store.freshQueue();
    const master = await store.cluster.master();
    // Up to WAITING_MAX Adds share an instance, so this is one Add too many, however they are batched.
    const adds = (WINDOW + 1) * WAITING_MAX + 1;
    const connections = await Promise.all(Array.from({ length: adds }, () => store.connect(master)));
    for (const replica of followersOf(master)) store.cluster.stores[replica]?.signal('SIGSTOP');
    const results: number[] = [];
    const answers = connections.map(async (connection, index) => {
      results.push((await callOn(connection, 'Add', store.addBody(queue, [String(index)]))).result);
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
    t.true(refused >= 1, 'at least one Add is refused');
    await until('the Adds in flight are stored', async () => {
      const got = decode('GetResponse', (await callMaster('Get', store.getBody(queue))).body);
      return got.items.length > 0;
    });
    const got = decode('GetResponse', (await callMaster('Get', store.getBody(queue, { consumer_group_id: 2 }))).body);
    t.true(got.items.length <= results.length - refused, 'no refused Add is stored');
  },
);

test.serial('10105 NO_MASTER: without a majority, no item is added or delivered', async (t) => {
  const queue = store.freshQueue();
  await callMaster('Add', store.addBody(queue, ['x']));
  const master = await store.cluster.master();
  await Promise.all(followersOf(master).map((replica) => store.cluster.stores[replica]?.kill()));
  await until('the lease has expired', async () => {
    return (await store.call('Get', store.getBody(queue), master)).result === RetCode.NO_MASTER;
  });
  const added = await store.call('Add', store.addBody(queue, ['x']), master);
  t.is(added.result, RetCode.NO_MASTER);
  t.deepEqual(decode('AddResponse', added.body).redirect_addr, { ip: '', port: 0, paxos_port: 0 });
  t.is((await store.call('Add', store.addBody(queue, []), master)).result, RetCode.OK);
});

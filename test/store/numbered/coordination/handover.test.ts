/** How a queue passes between its owner and a substitute, through Get and TakeOver with a fake clock. */
import test from 'ava';
import { type GetRequest, type Init, SessionState } from '../../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../../src/ts/protocol/ret_code.js';
import { RECONNECT_GRACE_MS, SESSION_TIMEOUT_MS } from '../../../../src/ts/store/numbered/coordination/sessions.js';
import { RECALL_MS, SUCCESSOR_WAIT_MS } from '../../../../src/ts/store/numbered/coordination/takeovers.js';
import { STORE_ID, TOPIC_ID, testView } from '../../requests.js';
import { GetFixture, TestCaller, texts } from '../get/get_fixture.js';

const TAKEOVER_MS = 5_000;
const QUEUE = { queue_id: 0, consumer_group_id: 1 };
const ALL = ['a', 'b', 'c'];
const SERVING = { session_state: SessionState.SERVING, prev_cursor_id: 1n, next_cursor_id: 3n };
const HEARTBEAT = { ...SERVING, limit: 0 };
const LEAVING = { ...HEARTBEAT, session_state: SessionState.LEAVING, prev_cursor_id: 2n };

/** A new master whose queue holds a, b and c. The substitute has port 1. */
async function setUp() {
  const store = new GetFixture();
  store.view = testView({ takeover_ms: TAKEOVER_MS });
  await store.add(...ALL);
  const clock = { now_ms: 0 };
  store.now_ms = () => clock.now_ms;
  const spawn = (process_id: bigint, taken_over_by = '') => {
    const connection = new TestCaller();
    /** Resolves to the items, to 'standby', or to the code of a refusal. */
    const get = async (changes: Init<GetRequest> = {}, caller = connection) => {
      const answer = await store.serve(store.body({ process_id, taken_over_by, ...changes }), caller);
      if (!('items' in answer)) return answer.code;
      return answer.session?.standby ? 'standby' : texts(answer);
    };
    return { get, connection };
  };
  const takeOver = (taken_over: (typeof QUEUE)[] = []) => {
    const consumer = { addr: { ip: '127.0.0.1', port: 1, paxos_port: 0 }, scale: 100 };
    const request = { topic_id: TOPIC_ID, store_id: STORE_ID, consumer, consumer_group_ids: [1], taken_over };
    return store.takeovers.answer(request, store.view, store.log, clock.now_ms);
  };
  return { store, clock, spawn, takeOver, owner: spawn(1n), substitute: spawn(2n, '127.0.0.1:1') };
}

test('an owner that returns stands by until its slow substitute has acknowledged', async (t) => {
  const { clock, owner, substitute, takeOver } = await setUp();
  t.deepEqual(await substitute.get(), ALL);
  t.is(await owner.get(), 'standby');
  t.deepEqual(takeOver([QUEUE])?.given_back, [QUEUE]);
  for (; clock.now_ms < 60_000; clock.now_ms += 2_000) {
    t.deepEqual([await substitute.get(HEARTBEAT), await owner.get()], [[], 'standby']);
  }
  await substitute.get(LEAVING);
  t.deepEqual(await owner.get(), ['c']);
  for (const late of [LEAVING, HEARTBEAT]) t.is(await substitute.get(late), 'standby');
  t.deepEqual(await owner.get(SERVING), []);
});

for (const fault of ['frozen', 'killed']) {
  test(`a ${fault} substitute loses the queue to its owner`, async (t) => {
    const { clock, owner, substitute } = await setUp();
    await substitute.get();
    if (fault === 'frozen') clock.now_ms += SESSION_TIMEOUT_MS;
    else substitute.connection.leave();
    await owner.get();
    clock.now_ms += RECONNECT_GRACE_MS;
    t.deepEqual(await owner.get(), ALL);
    t.is(await substitute.get(SERVING), 'standby');
  });
}

test('a substitute that keeps fetching after its owner has returned is refused in the end', async (t) => {
  const { clock, owner, substitute } = await setUp();
  await substitute.get();
  for (; clock.now_ms < RECALL_MS; clock.now_ms += 2_000) {
    t.deepEqual([await owner.get(), await substitute.get(SERVING)], ['standby', []]);
  }
  t.is(await substitute.get(SERVING), RetCode.ACQUIRE_LOCK_FAIL);
});

test('a substitute keeps its session when it closes one of its connections', async (t) => {
  const { clock, owner, substitute } = await setUp();
  await substitute.get();
  substitute.connection.leave();
  await substitute.get({ queue_id: 1 }, new TestCaller());
  await owner.get();
  clock.now_ms += RECONNECT_GRACE_MS;
  t.is(await owner.get(), 'standby');
});

for (const state of ['JOINING', 'STANDBY'] as const) {
  test(`a new master lets the substitute finish, although an owner in state ${state} polls first`, async (t) => {
    const { store, owner, substitute, takeOver } = await setUp();
    const { mastership } = store.log;
    store.log.mastership = () => ({ role: 'follower', master: 2 });
    takeOver([QUEUE]);
    store.log.mastership = mastership;
    const former = await setUp();
    const next_digest = (await former.store.got({ process_id: 2n })).session?.next_digest;
    t.is(await owner.get({ session_state: SessionState[state] }), 'standby');
    await substitute.get({ next_digest, ...LEAVING });
    t.deepEqual(await owner.get({ session_state: SessionState.STANDBY }), ['c']);
  });
}

test('an owner without a process id displaces its substitute at once', async (t) => {
  const { spawn, substitute } = await setUp();
  await substitute.get();
  t.deepEqual(await spawn(0n).get(), ALL);
  t.is(await substitute.get(HEARTBEAT), RetCode.ACQUIRE_LOCK_FAIL);
});

test('a substitute displaces an owner that is silent for the takeover time', async (t) => {
  const { clock, owner, substitute } = await setUp();
  await owner.get();
  t.is(await substitute.get(), 'standby');
  clock.now_ms += TAKEOVER_MS;
  t.deepEqual(await substitute.get(), ALL);
});

test("a stopped owner's queue does not wait for the takeover time, despite repeated Gets", async (t) => {
  const { clock, owner, substitute, takeOver } = await setUp();
  await owner.get();
  await owner.get(LEAVING);
  clock.now_ms += SUCCESSOR_WAIT_MS;
  await owner.get(LEAVING);
  t.deepEqual(takeOver()?.taken_over, [QUEUE]);
  t.deepEqual(await substitute.get(), ['c']);
  await owner.get(SERVING);
  t.deepEqual(takeOver([QUEUE])?.given_back, []);
});

test("a stopped owner's queue goes to its standby rather than to a substitute", async (t) => {
  const { clock, owner, spawn, takeOver } = await setUp();
  await owner.get();
  await owner.get(LEAVING);
  t.deepEqual(takeOver()?.taken_over, []);
  t.deepEqual(await spawn(3n).get({ session_state: SessionState.STANDBY }), ['c']);
  await owner.get(LEAVING);
  clock.now_ms += SUCCESSOR_WAIT_MS;
  t.deepEqual(takeOver()?.taken_over, []);
});

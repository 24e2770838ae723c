/**
 * When a queue's owner (its configured consumer) stops polling for the takeover time, the master assigns the queue to a
 * substitute. It picks the substitute from the candidates, the consumers that send it TakeOver requests.
 */
import { setImmediate as nextTurn } from 'node:timers/promises';
import test from 'ava';
import type { Mastership } from '../../../../src/ts/paxos/replicated_log.js';
import type { GroupQueue, TakeOverRequest } from '../../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../../src/ts/protocol/ret_code.js';
import { Takeovers } from '../../../../src/ts/store/numbered/coordination/takeovers.js';
import { like } from '../../../support/like.js';
import { STORE_ID, TOPIC_ID, testView } from '../../requests.js';
import { GetFixture, texts } from '../get/get_fixture.js';

const IP = '127.0.0.1';
const QUEUES = testView().queue_ids;

/** One replica that leads its only Paxos group, and queues 0 to 9 of consumer group 1. */
class Fixture {
  readonly takeovers = new Takeovers();
  view = testView({ takeover_ms: 1_000 });
  now_ms = 0;
  role: Mastership = { role: 'master' };

  sendTakeOver(port: number, changes: Partial<TakeOverRequest> = {}) {
    const consumer = { addr: { ip: IP, port, paxos_port: 0 }, scale: 100 };
    const groups = { consumer_group_ids: [1], taken_over: [] };
    const request = { topic_id: TOPIC_ID, store_id: STORE_ID, consumer, ...groups, ...changes };
    return this.takeovers.answer(request, this.view, { groups: 1, mastership: () => this.role }, this.now_ms);
  }

  /** The queues that the consumer on `port` must serve as a substitute. */
  assignedTo(port: number, changes?: Partial<TakeOverRequest>): number[] {
    return queuesOf(this.sendTakeOver(port, changes)?.taken_over ?? []);
  }

  /** Lets the takeover time pass while consumers 1 and 2 send TakeOver and the owners poll the `polled` queues. */
  watch(polled: readonly number[]): void {
    for (const end_ms = this.now_ms + 1_000; this.now_ms < end_ms; this.now_ms += 250) {
      for (const port of [1, 2]) this.sendTakeOver(port);
      for (const queue_id of polled) this.poll(queue_id);
    }
  }

  poll(queue_id: number, taken_over_by = ''): number {
    const get = { queue_id, consumer_group_id: 1, taken_over_by, process_id: 0n, session_state: 0, limit: 1 };
    return this.takeovers.admit(get, this.view, this.now_ms)?.code ?? RetCode.OK;
  }
}

function queuesOf(queues: readonly GroupQueue[]): number[] {
  return queues.map(({ queue_id }) => queue_id);
}

test('unpolled queues are divided among the candidates after the takeover time', (t) => {
  const store = new Fixture();
  t.deepEqual(store.assignedTo(1), [], 'the takeover time has not passed yet');
  store.watch([0, 1, 2]);
  const [one, two] = [store.assignedTo(1), store.assignedTo(2)];
  t.deepEqual([...one, ...two].sort(), QUEUES.slice(3));
  t.true(one.length > 0 && two.length > 0);
  t.deepEqual(store.assignedTo(3), [], 'a later candidate takes no queue from the others');
  t.deepEqual(store.assignedTo(1), one, 'the assignment is repeated, in case a reply was lost');
});

test('without sessions, a queue returns to its owner as soon as the owner polls', (t) => {
  const store = new Fixture();
  store.watch(QUEUES.slice(1));
  const [port, other] = store.assignedTo(1).length > 0 ? [1, 2] : [2, 1];
  const serving = { taken_over: [{ queue_id: 0, consumer_group_id: 1 }] };
  t.is(store.poll(0, `${IP}:${port}`), RetCode.OK);
  t.is(store.poll(0, `${IP}:${other}`), RetCode.ACQUIRE_LOCK_FAIL);
  t.deepEqual(store.sendTakeOver(port, serving)?.given_back, []);
  store.poll(0);
  t.is(store.poll(0, `${IP}:${port}`), RetCode.ACQUIRE_LOCK_FAIL);
  t.deepEqual(store.sendTakeOver(port, serving), { taken_over: [], given_back: serving.taken_over });
});

test('a new master waits for the takeover time, and keeps the existing substitutes', (t) => {
  const store = new Fixture();
  store.watch([]);
  store.role = { role: 'follower', master: 2 };
  const serving = { taken_over: [{ queue_id: 0, consumer_group_id: 1 }] };
  t.deepEqual(store.sendTakeOver(1, serving), { taken_over: [], given_back: [] });
  const next = new Fixture();
  t.deepEqual(next.sendTakeOver(2, serving), { taken_over: [], given_back: [] });
  next.watch(QUEUES.slice(1));
  t.deepEqual(next.assignedTo(1), []);
  t.deepEqual(next.assignedTo(2), [0]);
});

test('a brief lapse of the lease does not restart the takeover time', (t) => {
  const store = new Fixture();
  store.watch([0, 1, 2]);
  store.role = { role: 'unknown' };
  t.deepEqual(store.assignedTo(1), []);
  store.role = { role: 'master' };
  t.deepEqual([...store.assignedTo(1), ...store.assignedTo(2)].sort(), QUEUES.slice(3));
});

test('queues are reassigned when their substitute drops the consumer group or stops sending TakeOver', (t) => {
  const store = new Fixture();
  store.watch([]);
  const first_queues = store.assignedTo(1);
  t.true(first_queues.length > 0);
  t.deepEqual(store.assignedTo(1, { consumer_group_ids: [] }), []);
  t.deepEqual(store.assignedTo(2), QUEUES);
  for (const end_ms = store.now_ms + 1_000; store.now_ms <= end_ms; store.now_ms += 250) store.sendTakeOver(3);
  t.deepEqual(store.assignedTo(3), QUEUES);
});

test('assigns no queue if takeovers are disabled, and refuses a request without a valid address', (t) => {
  const store = new Fixture();
  store.watch([]);
  store.view = testView({ takeover_ms: 0 });
  const taken_over = [{ queue_id: 0, consumer_group_id: 1 }];
  t.deepEqual(store.sendTakeOver(1, { taken_over }), { taken_over: [], given_back: taken_over });
  t.is(store.sendTakeOver(1, { consumer: undefined }), null);
  t.is(store.sendTakeOver(1, { consumer: { addr: { ip: 'some where', port: 1, paxos_port: 0 }, scale: 1 } }), null);
});

test("a substitute's long poll is refused once the owner polls again", async (t) => {
  const store = new GetFixture();
  const taken_over_by = `${IP}:1`;
  await store.add('a');
  t.deepEqual(texts(await store.got({ taken_over_by })), ['a']);
  const waiting = store.get({ taken_over_by, next_cursor_id: 1n, prev_cursor_id: 1n, wait_ms: 30_000 });
  while (store.long_polls.waiting === 0) await nextTurn();
  t.deepEqual(texts(await store.got()), []);
  await store.add('b');
  like(t, await waiting, { code: RetCode.ACQUIRE_LOCK_FAIL });
  t.deepEqual(texts(await store.got()), ['b']);
});

test('a replica that leads again has forgotten its earlier substitutes', (t) => {
  const store = new Fixture();
  store.watch([]);
  t.true(store.assignedTo(1).includes(0) || store.assignedTo(2).includes(0));
  store.role = { role: 'follower', master: 2 };
  store.sendTakeOver(3);
  store.role = { role: 'master' };
  t.is(store.poll(0, `${IP}:9`), RetCode.OK);
});

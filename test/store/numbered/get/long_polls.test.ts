// A long poll is a Get with `wait_ms` that waits for items. `fixture.get` resolves to the result of a Get or to its
// refusal; `fixture.got` throws on a refusal. Of a consumer group's two cursors, `prev` is the last acknowledged item
// and `next` is the last delivered item.
import { setImmediate as turn } from 'node:timers/promises';
import test from 'ava';
import { PhxError } from '../../../../src/ts/errors.js';
import { RetCode } from '../../../../src/ts/protocol/ret_code.js';
import { encodeEndRestoreHold } from '../../../../src/ts/store/features/restores/state/last_restore.js';
import { waitLimits } from '../../../../src/ts/store/numbered/get/long_polls.js';
import { like } from '../../../support/like.js';
import { NO_CURSOR, testItem } from '../../requests.js';
import { GetFixture, TestCaller, texts } from './get_fixture.js';

/** Longer than any test. */
const WAIT_MS = 50_000;

async function untilWaiting({ long_polls }: GetFixture, waiting = 1): Promise<void> {
  while (long_polls.waiting !== waiting) await turn();
}

test('a long poll is answered when items are appended', async (t) => {
  const fixture = new GetFixture();
  const answer = fixture.got({ wait_ms: WAIT_MS });
  await untilWaiting(fixture);
  await fixture.add('a', 'b');
  const got = await answer;
  t.deepEqual(texts(got), ['a', 'b']);
  t.is(fixture.long_polls.waiting, 0);
  t.is(fixture.caller.listeners, 0, 'no listener remains on the connection');
});

test('a restore hold lets only a random Get read, and its end answers a long poll', async (t) => {
  const fixture = new GetFixture();
  await fixture.add('a');
  Object.assign(fixture.machine.features(0).last_restore, { id: 'restore', hold: { since_ms: 0 } });
  t.deepEqual(texts(await fixture.got()), []);
  t.deepEqual(texts(await fixture.got({ random: true })), ['a']);
  const answer = fixture.got({ wait_ms: WAIT_MS });
  await untilWaiting(fixture);
  await fixture.log.propose(0, encodeEndRestoreHold('restore'));
  t.is(fixture.long_polls.waiting, 0);
  t.deepEqual(texts(await answer), ['a']);
});

test('a Get does not wait if it finds items or has limit 0', async (t) => {
  const fixture = new GetFixture();
  await fixture.add('a');
  t.deepEqual(texts(await fixture.got({ wait_ms: WAIT_MS })), ['a']);
  t.deepEqual(texts(await fixture.got({ wait_ms: WAIT_MS, limit: 0, prev_cursor_id: 1n, next_cursor_id: 1n })), []);
});

test('a Get acknowledges before it waits', async (t) => {
  const fixture = new GetFixture();
  await fixture.add('a');
  await fixture.got();
  const answer = fixture.got({ wait_ms: WAIT_MS, prev_cursor_id: 1n, next_cursor_id: 1n });
  await untilWaiting(fixture);
  t.is(fixture.machine.queue(0)?.cursors.of(1).prev, 1);
  t.deepEqual(fixture.acknowledged, ['0 0 1']);
  fixture.long_polls.close();
  t.deepEqual((await answer).cursors, { prev: 1, next: 1 });
});

test('items for other consumer groups are skipped and do not end a long poll', async (t) => {
  const fixture = new GetFixture();
  const answer = fixture.got({ wait_ms: WAIT_MS });
  await untilWaiting(fixture);
  await fixture.add(testItem('other', { consumer_group_ids: 2n }));
  await turn();
  await untilWaiting(fixture);
  await fixture.add('mine');
  const got = await answer;
  t.deepEqual(texts(got), ['mine']);
  t.is(got.skipped_items, 1);
});

test('items in other queues do not end a long poll', async (t) => {
  const fixture = new GetFixture();
  const answer = fixture.got({ wait_ms: WAIT_MS });
  await untilWaiting(fixture);
  fixture.long_polls.appended(7);
  t.is(fixture.long_polls.waiting, 1);
  fixture.long_polls.close();
  t.is((await answer).items, 0);
});

test('a long poll ends on timeout, when the client disconnects, and on close', async (t) => {
  const fixture = new GetFixture();
  fixture.now_ms = () => performance.now();
  t.is((await fixture.got({ wait_ms: 20 })).items, 0);
  const caller = new TestCaller();
  const left = fixture.serve(fixture.body({ wait_ms: WAIT_MS }), caller);
  await untilWaiting(fixture);
  caller.leave();
  like(t, await left, { items: 0 });
  const closed = fixture.got({ wait_ms: WAIT_MS });
  await untilWaiting(fixture);
  fixture.long_polls.close();
  t.is((await closed).items, 0);
  t.is((await fixture.got({ wait_ms: WAIT_MS })).items, 0, 'a Get does not wait after close');
});

test('a long poll ends with a redirect when leadership is lost', async (t) => {
  const fixture = new GetFixture();
  let now_ms = 0;
  fixture.now_ms = () => now_ms;
  const answer = fixture.get({ wait_ms: WAIT_MS });
  await untilWaiting(fixture);
  now_ms = 70;
  fixture.log.role = () => ({ role: 'follower', master: 3 });
  like(t, await answer, { code: RetCode.NOT_MASTER, redirect: { port: 5300 }, waited_ms: 70 });
});

test('a Get is answered at once when the limit of long polls is reached', async (t) => {
  const fixture = new GetFixture();
  const waiting = [fixture.got({ wait_ms: WAIT_MS }), fixture.got({ wait_ms: WAIT_MS, consumer_group_id: 2 })];
  await untilWaiting(fixture, 2);
  t.is((await fixture.got({ wait_ms: WAIT_MS, consumer_group_id: 3 })).items, 0);
  fixture.long_polls.close();
  await Promise.all(waiting);
});

test('an item that becomes due ends a long poll, without a new append', async (t) => {
  const fixture = new GetFixture();
  let now_ms = 0;
  fixture.now_ms = () => now_ms;
  await fixture.add(testItem('later', { atime: 100n, atime_ms: 30 }));
  const answer = fixture.got({ wait_ms: WAIT_MS, atime: 99n, atime_ms: 980 });
  await untilWaiting(fixture);
  now_ms = 50;
  const got = await answer;
  t.deepEqual(texts(got), ['later']);
  t.is(got.waited_ms, 50);
});

test('a long poll does not deliver items that another Get of its consumer group has received', async (t) => {
  const fixture = new GetFixture();
  await fixture.add('a');
  await fixture.got();
  const waits = fixture.got({ wait_ms: WAIT_MS, prev_cursor_id: 1n, next_cursor_id: 1n });
  await untilWaiting(fixture);
  const queue = fixture.machine.ensureQueue(0);
  queue.cursors.commit(1, { prev: 1, next: 2 });
  await fixture.add('b');
  t.is((await waits).items, 0);
  t.deepEqual(queue.cursors.of(1), { prev: 1, next: 2, replicated_prev: 0 });
});

test('a Get long-polls on a queue whose items were all deleted, instead of spinning', async (t) => {
  const fixture = new GetFixture();
  await fixture.add('a');
  fixture.machine.queue(0)?.index.trim(1, 0);
  const answer = fixture.got({ wait_ms: WAIT_MS, prev_cursor_id: NO_CURSOR, next_cursor_id: NO_CURSOR });
  await untilWaiting(fixture);
  await fixture.add('b');
  t.deepEqual(texts(await answer), ['b']);
});

test('durable: the reply is sent after the acknowledgement is replicated', async (t) => {
  const fixture = new GetFixture();
  await fixture.add('a', 'b');
  await fixture.got({ limit: 1 });
  const { proposals } = fixture.log;
  const got = await fixture.got({ durable: true, prev_cursor_id: 1n, next_cursor_id: 1n });
  t.deepEqual(texts(got), ['b']);
  t.is(fixture.log.proposals, proposals + 1);
  t.is(fixture.machine.queue(0)?.cursors.of(1).replicated_prev, 1);
  await fixture.got({ durable: true, prev_cursor_id: 1n, next_cursor_id: 2n });
  t.is(fixture.log.proposals, proposals + 1, 'a replicated cursor is not proposed again');
});

test('durable: an acknowledgement that cannot be replicated is an error', async (t) => {
  const fixture = new GetFixture();
  await fixture.add('a');
  await fixture.got();
  const asked = { durable: true, prev_cursor_id: 1n, next_cursor_id: 1n };
  for (const [code, result] of [
    ['PROPOSE_TIMEOUT', RetCode.PROPOSE_TIMEOUT],
    ['PROPOSE_FAST_REJECT', RetCode.PROPOSE_FAST_REJECT],
    ['CLOSED', RetCode.PROPOSE],
  ] as const) {
    fixture.log.failure = new PhxError(code, 'injected failure');
    like(t, await fixture.get(asked), { code: result, redirect: null });
  }
  fixture.log.failure = null;
  await fixture.got(asked);
  t.is(fixture.machine.queue(0)?.cursors.of(1).replicated_prev, 1);
});

test("the long-poll limits follow the server's request capacity and idle timeout", (t) => {
  t.deepEqual(waitLimits(20_480, 120_000), { waits_max: 10_000, wait_max_ms: 30_000 });
  t.deepEqual(waitLimits(100, 10_000), { waits_max: 50, wait_max_ms: 5_000 });
  t.deepEqual(waitLimits(1, 1), { waits_max: 0, wait_max_ms: 0 });
});

test('Gets are answered at once if long polls are disabled', async (t) => {
  const fixture = new GetFixture({ waits_max: 0 });
  t.is((await fixture.got({ wait_ms: WAIT_MS })).items, 0);
});

// An item's `atime` (seconds) and `atime_ms` are its producer's timestamp. In a Get, they are the time of the newest
// item to deliver, and that limit advances while the Get waits. Here the limit starts 50 ms before the append time.
test('a long poll delivers an item by its append time if its producer timestamp is in the future', async (t) => {
  const fixture = new GetFixture();
  let now_ms = 0;
  fixture.now_ms = () => now_ms;
  fixture.wall_ms = 100_030;
  await fixture.add(testItem('ahead', { atime: 9_999n, atime_ms: 0 }));
  const answer = fixture.got({ wait_ms: WAIT_MS, atime: 99n, atime_ms: 980 });
  await untilWaiting(fixture);
  now_ms = 50;
  t.deepEqual(texts(await answer), ['ahead']);
});

import { setImmediate as turn } from 'node:timers/promises';
import test, { type ExecutionContext } from 'ava';
import { GETS_MAX } from '../../../../src/ts/protocol/limits.js';
import { decode, encode, type GetRequest, type Init } from '../../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../../src/ts/protocol/ret_code.js';
import type { RpcAnswer } from '../../../../src/ts/rpc/server/server.js';
import { type GetOne, getMany } from '../../../../src/ts/store/numbered/get/get_many.js';
import { getReply } from '../../../../src/ts/store/numbered/reply.js';
import { testItem } from '../../requests.js';
import { GetFixture } from './get_fixture.js';

/** Longer than any test. */
const WAIT_MS = 50_000;
const BYTES_MAX = 1_000_000;

/** Sends these Gets in one GetMany, each as a long poll. */
function sendGets(fixture: GetFixture, gets: readonly Init<GetRequest>[], bytes_max = BYTES_MAX): Promise<RpcAnswer> {
  const serve: GetOne = async (...get) => {
    const got = await fixture.serve(...get);
    return { result: got.code, body: 'items' in got ? getReply(got.frames, got.cursors) : [] };
  };
  const bodies = gets.map((get) => fixture.body({ wait_ms: WAIT_MS, ...get }));
  return getMany(encode('GetManyRequest', { gets: bodies }), fixture.caller, bytes_max, serve);
}

/** The return code and the item texts of each Get. */
function repliesIn({ result, body }: RpcAnswer, t: ExecutionContext): (string | number)[][] {
  t.is(result, RetCode.OK);
  return decode('ManyResponse', Buffer.concat(body)).answers.map((answer) => [
    answer.result,
    ...decode('GetResponse', answer.response).items.map(({ buffer }) => Buffer.from(buffer).toString()),
  ]);
}

async function untilWaiting({ long_polls }: GetFixture, waiting: number): Promise<void> {
  while (long_polls.waiting !== waiting) await turn();
}

test('answers all Gets, in order, as soon as one has items', async (t) => {
  const fixture = new GetFixture({ waits_max: 10 });
  const answer = sendGets(fixture, [{ queue_id: 3 }, { queue_id: 1 }, { queue_id: 2 }]);
  await untilWaiting(fixture, 3);
  await fixture.addTo(1, 'a', 'b');
  t.deepEqual(repliesIn(await answer, t), [[0], [0, 'a', 'b'], [0]]);
  t.is(fixture.long_polls.waiting, 0);
  t.is(fixture.caller.listeners, 0, 'no listener remains on the connection');
  t.deepEqual(
    repliesIn(await sendGets(fixture, [{ queue_id: 1, prev_cursor_id: 2n, next_cursor_id: 2n, limit: 0 }]), t),
    [[0]],
  );
  t.is(fixture.machine.queue(1)?.cursors.of(1).prev, 2, 'each Get acknowledges like a separate Get');
});

test('answers at once if one Get already has items or is refused', async (t) => {
  const fixture = new GetFixture({ waits_max: 10 });
  await fixture.addTo(1, 'a');
  await fixture.addTo(2, 'b');
  t.deepEqual(repliesIn(await sendGets(fixture, [{ queue_id: 0 }, { queue_id: 1 }, { queue_id: 2 }]), t), [
    [0],
    [0, 'a'],
    [0, 'b'],
  ]);
  t.deepEqual(repliesIn(await sendGets(fixture, [{ queue_id: 0 }, { topic_id: 1 }]), t), [[0], [RetCode.RANGE_TOPIC]]);
});

test("a queue full of other consumer groups' items does not delay the reply", async (t) => {
  const fixture = new GetFixture({ waits_max: 10 });
  for (let n = 0; n < 40; n += 1) await fixture.addTo(0, testItem('', { consumer_group_ids: 2n }));
  await fixture.addTo(1, 'a');
  let now_ms = 0;
  // Make every read hit its time limit, so that each one scans only one batch of items.
  fixture.now_ms = () => {
    now_ms += fixture.view.get_loop_max_time_ms + 1;
    return now_ms;
  };
  t.deepEqual(repliesIn(await sendGets(fixture, [{ queue_id: 0 }, { queue_id: 1 }]), t), [[0], [0, 'a']]);
  const skipped = fixture.machine.queue(0)?.cursors.of(1).next ?? 0;
  t.true(skipped > 0 && skipped < 40, `${skipped} items were skipped`);
});

test('the long polls end when the client disconnects', async (t) => {
  const fixture = new GetFixture({ waits_max: 10 });
  const answer = sendGets(fixture, [{ queue_id: 0 }, { queue_id: 1 }]);
  await untilWaiting(fixture, 2);
  fixture.caller.leave();
  t.deepEqual(repliesIn(await answer, t), [[0], [0]]);
});

test('all Gets share one size limit, and the remaining items stay undelivered', async (t) => {
  const fixture = new GetFixture({ waits_max: 10 });
  for (const queue_id of [0, 1, 2]) await fixture.addTo(queue_id, 'x'.repeat(600), 'y'.repeat(600));
  const gets = [{ queue_id: 0 }, { queue_id: 1 }, { queue_id: 2 }];
  const sizes = repliesIn(await sendGets(fixture, gets, 1_000), t).map(({ length }) => length - 1);
  t.deepEqual(sizes, [2, 0, 0]);
  t.is(fixture.machine.queue(1)?.cursors.of(1).next, 0, 'no cursor moves past items that are not in the reply');
});

test('refuses an oversized or malformed GetMany without serving a Get, and answers an empty one', async (t) => {
  const fixture = new GetFixture();
  const never: GetOne = () => Promise.reject(new Error('no Get is served'));
  const many = encode('GetManyRequest', { gets: Array.from({ length: GETS_MAX + 1 }, () => fixture.body()) });
  t.is((await getMany(many, fixture.caller, BYTES_MAX, never)).result, RetCode.SIZE_TOO_LARGE);
  await t.throwsAsync(getMany(many.subarray(1), fixture.caller, BYTES_MAX, never), { code: 'PROTOBUF_PARSE' });
  t.deepEqual(repliesIn(await sendGets(fixture, []), t), []);
});

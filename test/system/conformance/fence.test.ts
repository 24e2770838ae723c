/**
 * Tests the fencing tokens of queue locks in Gets (field 1011) over raw HTTP. A store remembers the highest token for
 * each queue and consumer group, called the fence, and refuses Gets with a lower token.
 */
import test from 'ava';
import { decode, encode, type GetRequest, type Init } from '../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../src/ts/protocol/ret_code.js';
import { until } from '../../support/waiting.js';
import { acknowledging, callOn, StoreUnderTest, texts } from './store_under_test.js';

/** Identifies a Node.js consumer that holds no lock. C++ consumers send no `process_id`. */
const UNLOCKED = { process_id: 1n };

let store: StoreUnderTest;

test.before(async () => {
  store = await StoreUnderTest.start();
});
test.after.always(() => store?.stop());

async function get(queue: number, changes: Init<GetRequest> = {}) {
  const { result, body } = await store.call('Get', store.getBody(queue, changes));
  return { result, response: decode('GetResponse', body) };
}

async function queueWith(...items: readonly string[]): Promise<number> {
  const queue = store.freshQueue();
  await store.call('Add', store.addBody(queue, items));
  return queue;
}

test.serial(
  'fence_token: a consumer without a token is served until a token arrives for its queue and consumer group',
  async (t) => {
    const [queue, other] = [await queueWith('a'), await queueWith('b')];
    t.is((await get(queue, UNLOCKED)).result, RetCode.OK);
    t.is((await get(queue, { fence_token: 5n })).result, RetCode.OK);
    t.is((await get(queue, UNLOCKED)).result, RetCode.ACQUIRE_LOCK_FAIL);
    t.is((await get(queue, { consumer_group_id: 2, ...UNLOCKED })).result, RetCode.OK);
    t.is((await get(other, UNLOCKED)).result, RetCode.OK);
  },
);

test.serial('fence_token: a C++ consumer, which sends no token, is served and leaves the fence in place', async (t) => {
  const queue = await queueWith('a');
  await get(queue, { fence_token: 5n });
  t.deepEqual(texts((await get(queue)).response), ['a']);
  t.is((await get(queue, { fence_token: 4n })).result, RetCode.ACQUIRE_LOCK_FAIL);
  t.is((await get(queue, { fence_token: 5n })).result, RetCode.OK);
});

test.serial('fence_token: a Get with an outdated token receives nothing and acknowledges nothing', async (t) => {
  const queue = await queueWith('a', 'b');
  const former = await get(queue, { fence_token: 7n, limit: 1 });
  t.deepEqual(texts(former.response), ['a']);
  const current = await get(queue, { fence_token: 8n });
  t.deepEqual(texts(current.response), ['a', 'b'], "the former holder's items are redelivered");
  const late = await get(queue, { ...acknowledging(former.response), fence_token: 7n });
  t.is(late.result, RetCode.ACQUIRE_LOCK_FAIL);
  const again = await get(queue, { fence_token: 8n });
  t.deepEqual(texts(again.response), ['a', 'b'], "the former holder's acknowledgement was ignored");
  t.is((await get(queue, { fence_token: 2n ** 60n })).result, RetCode.ARG);
});

test.serial("fence_token: a former holder's long poll is refused when an item arrives", async (t) => {
  const queue = store.freshQueue();
  const connection = await store.connect();
  t.teardown(() => connection.close());
  const body = store.getBody(queue, { fence_token: 1n, wait_ms: 30_000 });
  const waiting = callOn(connection, 'Get', body);
  await until('the Get is waiting', async () => (await store.metric('phxqueue_store_gets_waiting')) === 1);
  t.is((await get(queue, { fence_token: 2n })).result, RetCode.OK);
  await store.call('Add', store.addBody(queue, ['late']));
  t.is((await waiting).result, RetCode.ACQUIRE_LOCK_FAIL);
});

test.serial('ResetFences: clears the tokens of the selected queues and consumer groups only', async (t) => {
  const [queue, other] = [await queueWith('a'), await queueWith('b')];
  for (const each of [queue, other]) await get(each, { fence_token: 9n });
  const reset = (selection: unknown) =>
    store.call(
      'ResetFences',
      encode('StringValue', { value: typeof selection === 'string' ? selection : JSON.stringify(selection) }),
    );
  const { result, body } = await reset({ queue_ids: [queue], consumer_group_ids: [1] });
  t.is(result, RetCode.OK);
  t.deepEqual(JSON.parse(decode('StringValue', body).value).reset, [{ queue_id: queue, consumer_group: 1, token: 9 }]);
  t.is((await get(queue, UNLOCKED)).result, RetCode.OK);
  t.is((await get(other, UNLOCKED)).result, RetCode.ACQUIRE_LOCK_FAIL);
  t.is((await reset({ queue_ids: 'all' })).result, RetCode.ARG);
  t.is((await reset('{')).result, RetCode.ARG);
});

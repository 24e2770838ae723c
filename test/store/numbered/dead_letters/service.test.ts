import test from 'ava';
import { type DeadLetter, decode, encode, type Init } from '../../../../src/ts/protocol/messages.js';
import { RetCode } from '../../../../src/ts/protocol/ret_code.js';
import { StoreStateMachine } from '../../../../src/ts/store/host/state/state_machine.js';
import { addItems } from '../../../../src/ts/store/numbered/add/add.js';
import { DeadLetterService } from '../../../../src/ts/store/numbered/dead_letters/service.js';
import { like } from '../../../support/like.js';
import { MemoryLog } from '../../../support/memory_log.js';
import { addBody, STORE_ID, TEST_ADD_SETTINGS, TEST_REPLICAS, TOPIC_ID, testItem, testView } from '../../requests.js';

const item = encode('QItem', testItem('a'));

async function setUp(view = testView(), admitRetry = (): boolean => true) {
  const machine = new StoreStateMachine(2);
  const log = new MemoryLog(machine, 2, TEST_REPLICAS);
  for (const queue_id of [0, 1]) {
    await addItems(addBody(queue_id, [testItem('a'), testItem('b')]), {
      view,
      log,
      ...TEST_ADD_SETTINGS,
      now_ms: () => 1,
    });
  }
  const service = new DeadLetterService(() => view);
  service.serve({ log, machine, admitRetry });
  const bury = async (...letters: Init<DeadLetter>[]): Promise<number> => {
    const body = encode('BuryRequest', { topic_id: TOPIC_ID, store_id: STORE_ID, letters });
    return (await service.methods.Bury(body)).result;
  };
  const list = async (request = {}): Promise<DeadLetter[]> => {
    const body = encode('DeadLettersRequest', { topic_id: TOPIC_ID, store_id: STORE_ID, ...request });
    const answer = await service.methods.DeadLetters(body);
    return decode('DeadLettersResponse', Buffer.concat(answer.body)).letters;
  };
  return { bury, list, service };
}

const dead_letter = { queue_id: 0, cursor_id: 1n, consumer_group_id: 1, pub_id: 1, attempts: 3, reason: 'why', item };

test('a listing omits the items, and a lookup by id includes the item', async (t) => {
  const { bury, list } = await setUp();
  t.is(await bury(dead_letter), RetCode.OK);
  t.is(
    await bury(dead_letter, { ...dead_letter, cursor_id: 2n, pub_id: 2 }),
    RetCode.OK,
    'the first dead letter is a duplicate',
  );
  const listed = await list();
  t.deepEqual(
    listed.map(({ cursor_id }) => cursor_id),
    [1n, 2n],
  );
  like(t, listed[0], { ...dead_letter, item: Buffer.alloc(0) });
  const [shown] = await list({ letter_id: listed[0]?.letter_id });
  t.deepEqual(Buffer.from(shown?.item ?? []), Buffer.from(item));
  t.is((await list({ pub_id: 2 })).length, 1);
  t.is((await list({ consumer_group_id: 2 })).length, 0);
  t.is((await list({ after_letter_id: listed[0]?.letter_id })).length, 1);
  t.is((await list({ limit: 1 })).length, 1);
});

test('the id of a dead letter identifies its Paxos group', async (t) => {
  const { bury, list, service } = await setUp();
  for (const queue_id of [0, 1]) await bury({ ...dead_letter, queue_id });
  const ids = async (): Promise<bigint[]> => (await list()).map(({ letter_id }) => letter_id);
  t.deepEqual(await ids(), [2n, 3n]);
  await service.methods.DropDeadLetter(
    encode('DropDeadLetterRequest', { topic_id: TOPIC_ID, store_id: STORE_ID, letter_id: 3n }),
  );
  t.deepEqual(await ids(), [2n]);
});

test('refuses invalid requests with an error code and stores nothing', async (t) => {
  const { bury, list, service } = await setUp();
  const invalid: [number, Init<DeadLetter>][] = [
    [RetCode.ARG, { cursor_id: 3n }],
    [RetCode.ARG, { cursor_id: 0n }],
    [RetCode.RANGE_PUB, { queue_id: 10 }],
    [RetCode.RANGE_CONSUMER_GROUP, { consumer_group_id: 65 }],
    [RetCode.RANGE_TOPIC, { item: encode('QItem', testItem('a', { meta: { topic_id: 1 } })) }],
  ];
  for (const [code, change] of invalid) t.is(await bury({ ...dead_letter, ...change }), code);
  t.is(await bury(), RetCode.ARG);
  t.is(await bury(dead_letter, { ...dead_letter, queue_id: 2 }), RetCode.ARG, 'two queues');
  await t.throwsAsync(bury({ ...dead_letter, item: Buffer.from([0xff]) }), { code: 'PROTOBUF_PARSE' });
  t.deepEqual(await list(), []);
  const other = encode('DeadLettersRequest', { topic_id: TOPIC_ID, store_id: 2 });
  t.is((await service.methods.DeadLetters(other)).result, RetCode.RANGE_STORE);
});

test('refuses a dead letter that would exceed the memory limit', async (t) => {
  // Each of the two Paxos groups gets half of the limit, and a dead letter takes about 300 bytes.
  const { bury, list } = await setUp(testView({ dead_letter_bytes_max: 1_000 }));
  t.is(await bury(dead_letter), RetCode.OK);
  t.is(await bury({ ...dead_letter, cursor_id: 2n }), RetCode.SIZE_TOO_LARGE);
  t.is((await list()).length, 1);
});

test('a full disk refuses a dead letter with the code that makes the consumer use its local file', async (t) => {
  const { bury, list } = await setUp(testView(), () => false);
  t.is(await bury(dead_letter), RetCode.SIZE_TOO_LARGE);
  t.deepEqual(await list(), []);
});

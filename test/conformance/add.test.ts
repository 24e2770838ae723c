/** What a store answers to Adds, over raw HTTP; each test is named after the rule that it checks (docs/wire-format.md). */
import test from 'ava';
import { decode, encode } from '../../src/ts/protocol/messages.js';
import { RetCode, TransportResult } from '../../src/ts/protocol/ret_code.js';
import { STORE_ID, TOPIC_ID, testItem } from '../store/requests.js';
import { request } from '../support/raw_connection.js';
import { QUEUES, StoreUnderTest, texts } from './store_under_test.js';

const BYTES_MAX = 20_000;
let store: StoreUnderTest;

test.before(async () => {
  store = await StoreUnderTest.start({ topic: { items_byte_size_limit: BYTES_MAX } });
});
test.after.always(() => store?.stop());

test.serial('0 OK: the cursor of the answer is that of the first item, the others follow one by one', async (t) => {
  const queue = store.freshQueue();
  const first = await store.add(queue, 'a', 'b', 'c');
  const second = await store.add(queue, 'd');
  t.is(second, first + 3n);
  const { items } = await store.get(queue);
  t.deepEqual(
    items.map(({ cursor_id }) => cursor_id),
    [first, first + 1n, first + 2n, second],
  );
});

test.serial('0 OK: an Add without items does nothing, even for another topic, store and queue', async (t) => {
  for (const [queue, changes] of [
    [0, {}],
    [QUEUES, { topic_id: 1, store_id: 77 }],
  ] as const) {
    const { result, body } = await store.call('Add', store.addBody(queue, [], changes));
    t.is(result, RetCode.OK);
    t.is(decode('AddResponse', body).cursor_id, 0n);
  }
});

test.serial('AddMany: each Add is answered as if it had come alone, in their order', async (t) => {
  const [one, other] = [store.freshQueue(), store.freshQueue()];
  const adds = [
    store.addBody(one, ['a', 'b']),
    store.addBody(other, ['c']),
    store.addBody(one, ['x'], { topic_id: TOPIC_ID + 1 }),
    Buffer.concat([store.addBody(one, ['x']), Buffer.of(0x07)]),
    store.addBody(one, ['d']),
  ];
  const { result, body } = await store.call('AddMany', encode('AddManyRequest', { adds }));
  t.is(result, RetCode.OK);
  const { answers } = decode('ManyResponse', body);
  t.deepEqual(
    answers.map((answer) => answer.result),
    [RetCode.OK, RetCode.OK, RetCode.RANGE_TOPIC, TransportResult.BAD_REQUEST, RetCode.OK],
  );
  const { items } = await store.get(one);
  t.deepEqual(
    items.map(({ buffer }) => Buffer.from(buffer).toString()),
    ['a', 'b', 'd'],
  );
  const cursors = [0, 4].map((at) => decode('AddResponse', answers[at]?.response ?? new Uint8Array()).cursor_id);
  t.deepEqual(cursors, [items[0]?.cursor_id, items[2]?.cursor_id]);
  t.deepEqual(texts(await store.get(other)), ['c']);
});

test.serial(
  'AddMany: one that is malformed or has more than 256 Adds does nothing; an empty one is answered',
  async (t) => {
    const queue = store.freshQueue();
    const add = store.addBody(queue, ['x']);
    const whole = encode('AddManyRequest', { adds: [add, add] });
    t.is((await store.call('AddMany', whole.subarray(0, whole.length - 1))).result, TransportResult.BAD_REQUEST);
    const many = encode('AddManyRequest', { adds: Array.from({ length: 257 }, () => store.addBody(queue, [])) });
    t.is((await store.call('AddMany', many)).result, RetCode.SIZE_TOO_LARGE);
    t.deepEqual((await store.get(queue)).items, []);
    t.is((await store.call('AddMany', '')).result, RetCode.OK);
  },
);

test.serial('redirect_addr is in every answer, and empty where there is nowhere to go', async (t) => {
  const queue = store.freshQueue();
  for (const body of [store.addBody(queue, ['x']), store.addBody(queue, []), store.addBody(QUEUES, ['x'])]) {
    t.deepEqual(decode('AddResponse', (await store.call('Add', body)).body).redirect_addr, {
      ip: '',
      port: 0,
      paxos_port: 0,
    });
  }
});

test.serial('-10102 RANGE_TOPIC: another topic in the request, or in the meta of one item', async (t) => {
  const queue = store.freshQueue();
  t.is(await store.addResult(queue, ['x'], { topic_id: TOPIC_ID + 1 }), RetCode.RANGE_TOPIC);
  const stranger = testItem('x', { meta: { topic_id: TOPIC_ID + 1, handle_id: 2 } });
  t.is(await store.addResult(queue, ['mine', stranger]), RetCode.RANGE_TOPIC);
  const { meta, ...without_meta } = testItem('x');
  t.truthy(meta);
  t.is(await store.addResult(queue, [without_meta]), RetCode.RANGE_TOPIC);
  t.deepEqual((await store.get(queue)).items, [], 'all or none of the items are taken');
});

test.serial('-10103 RANGE_STORE: another store', async (t) => {
  t.is(await store.addResult(store.freshQueue(), ['x'], { store_id: STORE_ID + 1 }), RetCode.RANGE_STORE);
});

test.serial('-10110 RANGE_PUB: a queue that no pub uses, whatever its number', async (t) => {
  for (const queue of [QUEUES, 2_000, 2_147_483_647, -1]) {
    t.is(await store.addResult(queue, ['x']), RetCode.RANGE_PUB, String(queue));
  }
});

test.serial('10108 SIZE_TOO_LARGE: items of more than items_byte_size_limit together, not a byte less', async (t) => {
  const queue = store.freshQueue();
  const framing = encode('QItem', testItem('x'.repeat(10_000))).length - 10_000;
  const one = testItem('x'.repeat(BYTES_MAX / 2 - framing));
  t.is(encode('QItem', one).length, BYTES_MAX / 2);
  t.is(await store.addResult(queue, [one, one]), RetCode.OK);
  const larger = testItem('x'.repeat(BYTES_MAX / 2 - framing + 1));
  t.is(await store.addResult(queue, [one, larger]), RetCode.SIZE_TOO_LARGE);
  t.is((await store.get(queue)).items.length, 2);
});

test.serial('10108 SIZE_TOO_LARGE: a body larger than any Add may be, which is not even held in memory', async (t) => {
  const connection = await store.connect();
  t.teardown(() => connection.close());
  const reply = await connection.exchange(
    request('store/Add', store.addBody(store.freshQueue(), ['x'.repeat(500_000)])),
  );
  t.is(reply.headers.get('x-phxrpc-result'), String(RetCode.SIZE_TOO_LARGE));
});

test.serial('10108 SIZE_TOO_LARGE: more than 10,000 items', async (t) => {
  const items = Array.from({ length: 10_001 }, () => ({}));
  t.is(await store.addResult(store.freshQueue(), items), RetCode.SIZE_TOO_LARGE);
});

test.serial('-22: a body that is no AddRequest, wherever it is damaged', async (t) => {
  const queue = store.freshQueue();
  const sound = store.addBody(queue, ['abc']);
  const broken_item = Buffer.from(sound);
  broken_item[broken_item.length - 1] = 0xff;
  for (const body of [Buffer.from('ffffff', 'hex'), sound.subarray(0, sound.length - 3), broken_item]) {
    const { result, status_line } = await store.call('Add', body);
    t.is(result, TransportResult.BAD_REQUEST);
    t.regex(status_line, /^HTTP\/1\.[01] 200 /);
  }
  t.deepEqual((await store.get(queue)).items, []);
});

test.serial('-22 comes before all codes that the fields would give', async (t) => {
  const body = Buffer.from(store.addBody(QUEUES, ['abc'], { store_id: STORE_ID + 1 }));
  body[body.length - 1] = 0xff;
  t.is((await store.call('Add', body)).result, TransportResult.BAD_REQUEST);
});

test.serial('404 and -1: a method that does not exist', async (t) => {
  const connection = await store.connect();
  t.teardown(() => connection.close());
  const reply = await connection.exchange(request('store/Remove', ''));
  t.regex(reply.status_line, /^HTTP\/1\.[01] 404 /);
  t.is(reply.headers.get('x-phxrpc-result'), '-1');
});

test.serial('PHXEcho sends the text back', async (t) => {
  const { result, body } = await store.call('PHXEcho', encode('StringValue', { value: 'hello' }));
  t.is(result, 0);
  t.is(decode('StringValue', body).value, 'hello');
});

test.serial('the bytes of an item come out as they went in, unknown fields too, but for the cursor', async (t) => {
  const queue = store.freshQueue();
  const item = encode('QItem', testItem('abc'));
  // Field 1500, a varint: no program knows it.
  const extended = Buffer.concat([item, Buffer.from('e05d2a', 'hex')]);
  const head = encode('AddRequest', { topic_id: TOPIC_ID, store_id: STORE_ID, queue_id: queue });
  const body = Buffer.concat([head, Buffer.from([0x92, 0x03, extended.length]), extended]);
  const { result, body: answer } = await store.call('Add', body);
  t.is(result, 0);
  const cursor = decode('AddResponse', answer).cursor_id;
  const { body: got } = await store.call('Get', store.getBody(queue));
  t.true(got.includes(Buffer.from('e05d2a', 'hex')));
  const [delivered] = decode('GetResponse', got).items;
  t.deepEqual(delivered, { ...decode('QItem', item), cursor_id: cursor, original: delivered?.original });
  t.true(Buffer.from(delivered?.original ?? []).includes(Buffer.from('e05d2a', 'hex')));
});

test.serial('one connection takes many requests, in pieces of any size', async (t) => {
  const queue = store.freshQueue();
  const connection = await store.connect();
  t.teardown(() => connection.close());
  for (const [text, step] of [
    ['one byte at a time', 1],
    ['as C++ clients write', 1_024],
  ] as const) {
    const bytes = request('store/Add', store.addBody(queue, [text]));
    for (let at = 0; at < bytes.length; at += step) connection.send(bytes.subarray(at, at + step));
    t.is((await connection.reply()).headers.get('x-phxrpc-result'), '0');
  }
  // Without waiting for the answers in between.
  connection.send(...['third', 'fourth'].map((text) => request('store/Add', store.addBody(queue, [text]))));
  await connection.reply();
  await connection.reply();
  const got = texts(await store.get(queue));
  t.deepEqual(got.slice(0, 2), ['one byte at a time', 'as C++ clients write']);
  t.deepEqual(got.slice(2).sort(), ['fourth', 'third']);
});

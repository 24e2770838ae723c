/** Tests a store's replies to Add over raw HTTP. Each test checks one rule of docs/from-files/wire-protocol.md. */
import test from 'ava';
import { decode, encode } from '../../../src/ts/protocol/messages.js';
import { RetCode, TransportResult } from '../../../src/ts/protocol/ret_code.js';
import { STORE_ID, TOPIC_ID, testItem } from '../../store/requests.js';
import { request } from '../../support/raw_connection.js';
import { QUEUES, StoreUnderTest, texts } from './store_under_test.js';

const BYTES_MAX = 20_000;
let store: StoreUnderTest;

test.before(async () => {
  store = await StoreUnderTest.start({ topic: { items_byte_size_limit: BYTES_MAX } });
});
test.after.always(() => store?.stop());

test.serial("0 OK: the reply has the first item's cursor, and the other items get consecutive cursors", async (t) => {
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

test.serial('0 OK: an Add without items does nothing, even if its topic, store and queue are wrong', async (t) => {
  for (const [queue, changes] of [
    [0, {}],
    [QUEUES, { topic_id: 1, store_id: 77 }],
  ] as const) {
    const { result, body } = await store.call('Add', store.addBody(queue, [], changes));
    t.is(result, RetCode.OK);
    t.is(decode('AddResponse', body).cursor_id, 0n);
  }
});

test.serial('AddMany: each Add gets its own result, in request order', async (t) => {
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
  'AddMany: a malformed request or one with more than 256 Adds stores nothing, and an empty one succeeds',
  async (t) => {
    const queue = store.freshQueue();
    const add = store.addBody(queue, ['x']);
    const complete = encode('AddManyRequest', { adds: [add, add] });
    t.is((await store.call('AddMany', complete.subarray(0, complete.length - 1))).result, TransportResult.BAD_REQUEST);
    const many = encode('AddManyRequest', { adds: Array.from({ length: 257 }, () => store.addBody(queue, [])) });
    t.is((await store.call('AddMany', many)).result, RetCode.SIZE_TOO_LARGE);
    t.deepEqual((await store.get(queue)).items, []);
    t.is((await store.call('AddMany', '')).result, RetCode.OK);
  },
);

test.serial('every reply has a redirect_addr, which is empty unless it redirects', async (t) => {
  const queue = store.freshQueue();
  for (const body of [store.addBody(queue, ['x']), store.addBody(queue, []), store.addBody(QUEUES, ['x'])]) {
    t.deepEqual(decode('AddResponse', (await store.call('Add', body)).body).redirect_addr, {
      ip: '',
      port: 0,
      paxos_port: 0,
    });
  }
});

test.serial('-10102 RANGE_TOPIC: the request or the meta of any item has the wrong topic', async (t) => {
  const queue = store.freshQueue();
  t.is(await store.addResult(queue, ['x'], { topic_id: TOPIC_ID + 1 }), RetCode.RANGE_TOPIC);
  const wrong_topic = testItem('x', { meta: { topic_id: TOPIC_ID + 1, handle_id: 2 } });
  t.is(await store.addResult(queue, ['mine', wrong_topic]), RetCode.RANGE_TOPIC);
  const { meta, ...without_meta } = testItem('x');
  t.truthy(meta);
  t.is(await store.addResult(queue, [without_meta]), RetCode.RANGE_TOPIC);
  t.deepEqual((await store.get(queue)).items, [], 'an Add stores all of its items or none');
});

test.serial('-10103 RANGE_STORE: the request has the wrong store', async (t) => {
  t.is(await store.addResult(store.freshQueue(), ['x'], { store_id: STORE_ID + 1 }), RetCode.RANGE_STORE);
});

test.serial('-10110 RANGE_PUB: no pub uses the queue', async (t) => {
  for (const queue of [QUEUES, 2_000, 2_147_483_647, -1]) {
    t.is(await store.addResult(queue, ['x']), RetCode.RANGE_PUB, String(queue));
  }
});

test.serial('10108 SIZE_TOO_LARGE: the items together exceed items_byte_size_limit by one byte', async (t) => {
  const queue = store.freshQueue();
  const framing = encode('QItem', testItem('x'.repeat(10_000))).length - 10_000;
  const one = testItem('x'.repeat(BYTES_MAX / 2 - framing));
  t.is(encode('QItem', one).length, BYTES_MAX / 2);
  t.is(await store.addResult(queue, [one, one]), RetCode.OK);
  const larger = testItem('x'.repeat(BYTES_MAX / 2 - framing + 1));
  t.is(await store.addResult(queue, [one, larger]), RetCode.SIZE_TOO_LARGE);
  t.is((await store.get(queue)).items.length, 2);
});

test.serial('10108 SIZE_TOO_LARGE: the body is larger than any valid Add', async (t) => {
  const connection = await store.connect();
  t.teardown(() => connection.close());
  const reply = await connection.exchange(
    request('store/Add', store.addBody(store.freshQueue(), ['x'.repeat(500_000)])),
  );
  t.is(reply.headers.get('x-phxrpc-result'), String(RetCode.SIZE_TOO_LARGE));
});

test.serial('10108 SIZE_TOO_LARGE: the Add has more than 10,000 items', async (t) => {
  const items = Array.from({ length: 10_001 }, () => ({}));
  t.is(await store.addResult(store.freshQueue(), items), RetCode.SIZE_TOO_LARGE);
});

test.serial('-22: the body is not a valid AddRequest, wherever the damage is', async (t) => {
  const queue = store.freshQueue();
  const valid = store.addBody(queue, ['abc']);
  const broken_item = Buffer.from(valid);
  broken_item[broken_item.length - 1] = 0xff;
  for (const body of [Buffer.from('ffffff', 'hex'), valid.subarray(0, valid.length - 3), broken_item]) {
    const { result, status_line } = await store.call('Add', body);
    t.is(result, TransportResult.BAD_REQUEST);
    t.regex(status_line, /^HTTP\/1\.[01] 200 /);
  }
  t.deepEqual((await store.get(queue)).items, []);
});

test.serial('-22 takes precedence over the codes for wrong fields', async (t) => {
  const body = Buffer.from(store.addBody(QUEUES, ['abc'], { store_id: STORE_ID + 1 }));
  body[body.length - 1] = 0xff;
  t.is((await store.call('Add', body)).result, TransportResult.BAD_REQUEST);
});

test.serial('HTTP 404 and result -1: the method does not exist', async (t) => {
  const connection = await store.connect();
  t.teardown(() => connection.close());
  const reply = await connection.exchange(request('store/Remove', ''));
  t.regex(reply.status_line, /^HTTP\/1\.[01] 404 /);
  t.is(reply.headers.get('x-phxrpc-result'), '-1');
});

test.serial('PHXEcho returns its text', async (t) => {
  const { result, body } = await store.call('PHXEcho', encode('StringValue', { value: 'hello' }));
  t.is(result, 0);
  t.is(decode('StringValue', body).value, 'hello');
});

test.serial('an item is delivered unchanged except for its cursor, including unknown fields', async (t) => {
  const queue = store.freshQueue();
  const item = encode('QItem', testItem('abc'));
  // Field 1500 is a varint that no schema defines.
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

test.serial('one connection carries many requests, in chunks of any size', async (t) => {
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
  // Pipeline two requests.
  connection.send(...['third', 'fourth'].map((text) => request('store/Add', store.addBody(queue, [text]))));
  await connection.reply();
  await connection.reply();
  const got = texts(await store.get(queue));
  t.deepEqual(got.slice(0, 2), ['one byte at a time', 'as C++ clients write']);
  t.deepEqual(got.slice(2).sort(), ['fourth', 'third']);
});

import test from 'ava';
import { UINT64_MAX } from '../../src/ts/protocol/limits.js';
import { decode, encode, type MessageName } from '../../src/ts/protocol/messages.js';
import { capturedExchanges, type Exchange } from '../fixtures/wire.js';
import { like } from '../support/like.js';
import { fc } from '../support/seeded.js';

function exchange(uri_end: string, matches: (exchange: Exchange) => boolean = () => true): Exchange {
  const found = capturedExchanges().find((each) => each.uri.endsWith(uri_end) && matches(each));
  if (found === undefined) throw new Error(`no captured ${uri_end}`);
  return found;
}

/** Returns the request and response types of the method at `uri`. */
function messagesOf(uri: string): { request: MessageName; response: MessageName } {
  switch (uri.slice(uri.lastIndexOf('/') + 1)) {
    case 'Add':
      return { request: 'AddRequest', response: 'AddResponse' };
    case 'Get':
      return { request: 'GetRequest', response: 'GetResponse' };
    case 'GetAddrScale':
      return { request: 'GetAddrScaleRequest', response: 'GetAddrScaleResponse' };
    case 'GetString':
      return { request: 'GetStringRequest', response: 'GetStringResponse' };
    case 'SetString':
      return { request: 'SetStringRequest', response: 'SetStringResponse' };
    case 'DeleteString':
      return { request: 'DeleteStringRequest', response: 'DeleteStringResponse' };
    case 'GetLockInfo':
      return { request: 'GetLockInfoRequest', response: 'GetLockInfoResponse' };
    case 'AcquireLock':
      return { request: 'AcquireLockRequest', response: 'AcquireLockResponse' };
    default:
      return { request: 'StringValue', response: 'StringValue' };
  }
}

test('every message captured from the C++ original survives a round trip', (t) => {
  const exchanges = capturedExchanges();
  t.is(exchanges.length, 20);
  for (const { uri, request_body, response_body } of exchanges) {
    const { request, response } = messagesOf(uri);
    for (const [name, body] of [[request, request_body] as const, [response, response_body] as const]) {
      const message = decode(name, body);
      t.deepEqual(decode(name, encode(name, message)), message, `${name} of ${uri}`);
    }
  }
});

test('encodes an Add to the same bytes as the C++ original', (t) => {
  const { request_body } = exchange('/Add', ({ result }) => result === 0);
  const { items, master_addr } = decode('AddRequest', request_body);
  const [item] = items;
  like(t, item, { buffer_type: 0, pub_id: 1, atime: 1795478953n, atime_ms: 461, count: 0, cursor_id: UINT64_MAX });
  t.deepEqual(item?.buffer, Buffer.from('j4rVvemKLW'));
  like(t, item?.meta, {
    topic_id: 1000,
    handle_id: 2,
    uin: 0n,
    pub_id: 1,
    consumer_group_ids: UINT64_MAX,
    client_id: '',
  });
  const again = encode('AddRequest', { topic_id: 1000, store_id: 1, queue_id: 0, items, master_addr });
  t.is(Buffer.from(again).toString('hex'), request_body.toString('hex'));
});

test('encodes a Get to the same bytes as the C++ original', (t) => {
  const { request_body } = exchange('/Get');
  const bytes = encode('GetRequest', {
    topic_id: 1000,
    store_id: 1,
    queue_id: 0,
    limit: 100,
    consumer_group_id: 1,
    prev_cursor_id: 192n,
    next_cursor_id: 192n,
    master_addr: { ip: '127.0.0.1', port: 5100, paxos_port: 5101 },
  });
  t.is(Buffer.from(bytes).toString('hex'), request_body.toString('hex'));
});

test('encodes replies to the same bytes as the C++ original', (t) => {
  const got = exchange('/Get', ({ response_body }) => response_body.length > 20).response_body;
  t.deepEqual(encode('GetResponse', { ...decode('GetResponse', got), redirect_addr: {} }), got);
  const redirected = exchange('/Add', ({ result }) => result === 10102).response_body;
  const { redirect_addr } = decode('AddResponse', redirected);
  t.deepEqual(encode('AddResponse', { redirect_addr }), redirected);
  t.deepEqual(Buffer.from(encode('AddResponse', { redirect_addr: {} })).toString('hex'), 'aa0600');
  const scales = exchange('/GetAddrScale').response_body;
  const { addr_scales } = decode('GetAddrScaleResponse', scales);
  t.deepEqual(encode('GetAddrScaleResponse', { addr_scales }), scales);
  t.deepEqual(
    addr_scales.map(({ addr, scale }) => [addr?.port, scale]),
    [
      [8001, 1000],
      [8002, 1000],
      [8003, 1000],
    ],
  );
});

test('a GetLockInfo reply omits the key, and omits lock_info if the lock does not exist', (t) => {
  const found = decode('GetLockInfoResponse', exchange('/GetLockInfo', ({ result }) => result === 0).response_body);
  t.deepEqual(found.lock_info, { lock_key: '', version: 75n, client_id: 'cli-A', lease_time_ms: 60000n });
  const missing = decode('GetLockInfoResponse', exchange('/GetLockInfo', ({ result }) => result > 10103).response_body);
  t.is(missing.lock_info, undefined);
  t.deepEqual(missing.redirect_addr, { ip: '', port: 0, paxos_port: 0 });
});

test('decoding gives missing scalars their defaults and leaves missing sub-messages undefined', (t) => {
  t.deepEqual(decode('GetRequest', new Uint8Array()), {
    topic_id: 0,
    store_id: 0,
    queue_id: 0,
    limit: 0,
    atime: 0n,
    consumer_group_id: 0,
    atime_ms: 0,
    prev_cursor_id: 0n,
    next_cursor_id: 0n,
    random: false,
    master_addr: undefined,
    wait_ms: 0,
    durable: false,
    stale: false,
    handled_report: undefined,
    fence_token: 0n,
    taken_over_by: '',
    process_id: 0n,
    session_state: 0,
    isolated_cursor_id: 0n,
    delay_ms: 0n,
    next_digest: 0n,
    progress: undefined,
    log_position: 0n,
    accepts_progress: false,
  });
  t.deepEqual(decode('GetResponse', new Uint8Array()).items, []);
  const context = decode('ConsumerContext', new Uint8Array());
  like(t, context, { store_id: -1, queue_id: -1, consumer_group_id: -1, prev_cursor_id: UINT64_MAX });
});

test('encodes exactly the given fields, including zeros', (t) => {
  t.is(encode('GetRequest', {}).length, 0);
  t.is(encode('GetRequest', { topic_id: undefined }).length, 0);
  t.is(Buffer.from(encode('GetRequest', { topic_id: 0, atime: 0n, random: false })).toString('hex'), '08003000a80100');
});

test('a decoded message survives a structured clone', (t) => {
  const message = decode('AddRequest', exchange('/Add').request_body);
  t.is(structuredClone(message).items[0]?.cursor_id, UINT64_MAX);
});

test('uint64 and int32 keep all their bits', (t) => {
  const u64 = fc.bigInt({ min: 0n, max: UINT64_MAX });
  fc.assert(
    fc.property(u64, u64, fc.integer(), fc.uint8Array(), (cursor_id, uin, pub_id, buffer) => {
      const [item] = decode(
        'AddRequest',
        encode('AddRequest', { items: [{ cursor_id, pub_id, buffer, meta: { uin } }] }),
      ).items;
      t.is(item?.cursor_id, cursor_id);
      t.is(item?.meta?.uin, uin);
      t.is(item?.pub_id, pub_id);
      t.deepEqual([...(item?.buffer ?? [])], [...buffer]);
    }),
  );
});

test('for a repeated occurrence of a field, the last scalar wins and sub-messages are merged', (t) => {
  const bytes = Buffer.concat([
    encode('AddRequest', { topic_id: 1, master_addr: { ip: '10.0.0.1', port: 1 } }),
    encode('AddRequest', { topic_id: 2, master_addr: { port: 2 } }),
  ]);
  like(t, decode('AddRequest', bytes), { topic_id: 2, master_addr: { ip: '10.0.0.1', port: 2, paxos_port: 0 } });
});

test('unknown fields are skipped', (t) => {
  const unknown = Buffer.from('9a 3f 03 61 62 63'.replaceAll(' ', ''), 'hex');
  const bytes = Buffer.concat([unknown, encode('AddResponse', { cursor_id: 7n }), unknown]);
  t.is(decode('AddResponse', bytes).cursor_id, 7n);
});

test('malformed input throws PROTOBUF_PARSE', (t) => {
  for (const hex of ['ff', '0a', '9203ff', '08', '07', '00', '0affffffff0f', '0b']) {
    t.throws(() => decode('AddRequest', Buffer.from(hex, 'hex')), { code: 'PROTOBUF_PARSE' }, hex);
  }
});

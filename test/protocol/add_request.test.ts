/**
 * Tests the scanners that read a few fields of an encoded Add request or item, mostly by comparing them with the
 * generated protobuf decoder.
 */
import test from 'ava';
import { PhxError } from '../../src/ts/errors.js';
import {
  type AddRequestScan,
  type ItemFields,
  ItemScan,
  scanAddRequest,
  scanItem,
} from '../../src/ts/protocol/add_request.js';
import { UINT64_MAX } from '../../src/ts/protocol/limits.js';
import { decode, encode } from '../../src/ts/protocol/messages.js';
import { capturedExchanges } from '../fixtures/wire.js';
import { like } from '../support/like.js';
import { fc } from '../support/seeded.js';
import { damaged, item_bytes, request_bytes } from './arbitrary_adds.js';

function attempt<T>(run: () => T): T | null {
  try {
    return run();
  } catch (error) {
    if (error instanceof PhxError && error.code === 'PROTOBUF_PARSE') return null;
    throw error;
  }
}

/** Scans an item and returns the fields as a plain object. */
function scannedFields(bytes: Uint8Array, scan = new ItemScan()): ItemFields {
  scan.read(bytes, 0, bytes.length);
  const { topic_id, pub_id, uin, handle_id, consumer_group_ids, ...rest } = scan;
  const { atime, atime_ms, count, cursor_start, cursor_end } = rest;
  const ids = { topic_id, pub_id, uin, handle_id, consumer_group_ids };
  return { ...ids, atime, atime_ms, count, cursor_start, cursor_end };
}

function rangesOf({ items }: AddRequestScan): { start: number; end: number }[] {
  return Array.from({ length: items.length }, (_, i) => ({ start: items.startOf(i), end: items.endOf(i) }));
}

/** Returns the fields that a scan should find, according to the generated decoder. */
function decodedFields(bytes: Uint8Array) {
  const { meta: sent, consumer_group_ids, pub_id, atime, atime_ms, count } = decode('QItem', bytes);
  const ids = { topic_id: sent?.topic_id ?? 0, uin: sent?.uin ?? 0n, handle_id: sent?.handle_id ?? 0 };
  return { ...ids, pub_id, consumer_group_ids, atime: Number(atime), atime_ms, count };
}

test('scans an Add captured from the C++ original', (t) => {
  const body = capturedExchanges().find(({ uri, result }) => uri.endsWith('/Add') && result === 0)?.request_body;
  const scan = scanAddRequest(body ?? Buffer.alloc(0));
  like(t, scan, { topic_id: 1000, store_id: 1, queue_id: 0 });
  t.deepEqual(rangesOf(scan), [{ start: 10, end: 112 }]);
  t.deepEqual(scannedFields(body?.subarray(10, 112) ?? Buffer.alloc(0)), {
    topic_id: 1000,
    pub_id: 1,
    uin: 0n,
    handle_id: 2,
    consumer_group_ids: UINT64_MAX,
    atime: 1795478953,
    atime_ms: 461,
    count: 0,
    cursor_start: 44,
    cursor_end: 56,
  });
});

test('a scan reads the same values as the decoder', (t) => {
  fc.assert(
    fc.property(request_bytes, (body) => {
      const decoded = decode('AddRequest', body);
      const scan = scanAddRequest(body);
      const { topic_id, store_id, queue_id } = decoded;
      like(t, scan, { topic_id, store_id, queue_id });
      t.is(scan.items.length, decoded.items.length);
      for (const { start, end } of rangesOf(scan)) {
        const { cursor_start, cursor_end, ...fields } = scannedFields(body.subarray(start, end));
        t.deepEqual(fields, decodedFields(body.subarray(start, end)));
        t.true(cursor_start <= cursor_end && cursor_end <= end - start);
      }
    }),
  );
});

test('the decoder accepts every corrupted item that a scan accepts, with the same values', (t) => {
  let accepted = 0;
  fc.assert(
    fc.property(damaged(item_bytes), (bytes) => {
      const scan = attempt(() => scannedFields(bytes));
      if (scan === null) return;
      accepted += 1;
      const { cursor_start, cursor_end, ...fields } = scan;
      t.deepEqual(fields, decodedFields(bytes));
      t.true(cursor_start <= cursor_end && cursor_end <= bytes.length);
    }),
    { numRuns: 3000 },
  );
  t.true(accepted > 300, `${accepted} accepted`);
});

test('a scan and the decoder accept and reject the same corrupted requests', (t) => {
  fc.assert(
    fc.property(damaged(request_bytes), (body) => {
      const scan = attempt(() => {
        const request = scanAddRequest(body);
        for (const { start, end } of rangesOf(request)) scanItem(body.subarray(start, end));
        return request;
      });
      const decoded = attempt(() => decode('AddRequest', body));
      t.is(scan?.items.length, decoded?.items.length);
      t.is(scan?.queue_id, decoded?.queue_id);
    }),
    { numRuns: 3000 },
  );
});

test('finds the byte range of the last cursor_id field', (t) => {
  const first = encode('QItem', { cursor_id: 1n });
  const second = encode('QItem', { cursor_id: 300n });
  const between = encode('QItem', { buffer: Buffer.from('x') });
  const scan = scanItem(Buffer.concat([first, between, second, between]));
  const start = first.length + between.length;
  like(t, scan, { cursor_start: start, cursor_end: start + second.length });
  like(t, scanItem(between), { cursor_start: between.length, cursor_end: between.length });
});

test('merges two occurrences of the meta field', (t) => {
  const bytes = Buffer.concat([
    encode('QItem', { meta: { topic_id: 1, uin: 5n } }),
    encode('QItem', { meta: { topic_id: 2 } }),
  ]);
  like(t, scanItem(bytes), { topic_id: 2, uin: 5n });
});

test('skips a known field number that has the wrong wire type', (t) => {
  const fixed_pub_id = Buffer.from('4d01000000', 'hex');
  t.is(scanItem(fixed_pub_id).pub_id, 0);
  t.is(decode('QItem', fixed_pub_id).pub_id, 0);
});

test('skips nested protobuf groups', (t) => {
  const nested = Buffer.from('fb3e fb3e 0801 fc3e fc3e 4805'.replaceAll(' ', ''), 'hex');
  t.is(scanItem(nested).pub_id, 5);
});

for (const [what, hex] of [
  ['truncated varint', '48ff'],
  ['varint of eleven bytes', '48ffffffffffffffffffff01'],
  ['tag of more than 32 bits', 'ffffffffff01'],
  ['field number 0', '0001'],
  ['wire type 6', '0e'],
  ['wire type 7', '0f'],
  ['length beyond the end', '3205616263'],
  ['length of 2^32', '328080808010'],
  ['length of 2^63', '3280808080808080808001'],
  ['fixed32 cut off', '0d0000'],
  ['fixed64 cut off', '0900000000'],
  ['group end without a start', 'fc3e'],
  ['group without an end', 'fb3e0801'],
  ['group with a mismatched end tag', 'fb3e843f'],
  ['cookies with a damaged cookie', 'f203040a020aff'],
  ['meta with a damaged cookie', 'ca0c06ea03030a010a'],
  ['meta longer than the item', 'ca0c0510e807'],
] as const) {
  test(`rejects malformed input: ${what}`, (t) => {
    const bytes = Buffer.from(hex, 'hex');
    t.throws(() => scanItem(bytes), { instanceOf: PhxError, code: 'PROTOBUF_PARSE' });
    t.throws(() => decode('QItem', bytes), { code: 'PROTOBUF_PARSE' });
  });
}

test('deeply nested protobuf groups do not overflow the stack', (t) => {
  const bytes = Buffer.from('fb3e'.repeat(100_000), 'hex');
  t.throws(() => scanItem(bytes), { code: 'PROTOBUF_PARSE' });
});

test('reads negative ids, which take ten bytes each', (t) => {
  const body = encode('AddRequest', { topic_id: -1, store_id: -(2 ** 31) });
  t.is(body.length, 22);
  like(t, scanAddRequest(body), { topic_id: -1, store_id: -(2 ** 31), queue_id: 0 });
});

test('a reused scanner keeps no fields from the previous item', (t) => {
  const scan = new ItemScan();
  const empty = new Uint8Array();
  fc.assert(
    fc.property(item_bytes, (bytes) => {
      t.deepEqual(scannedFields(bytes, scan), scannedFields(bytes));
      t.deepEqual(scannedFields(empty, scan), scannedFields(empty));
    }),
  );
});

test('an item addressed to one of the 64 consumer groups matches no other group', (t) => {
  const groups = Array.from({ length: 64 }, (_, bit) => bit + 1);
  const scan = new ItemScan();
  for (const group of groups) {
    const bytes = encode('QItem', { consumer_group_ids: 1n << BigInt(group - 1) });
    scan.read(bytes, 0, bytes.length);
    const receivers = groups.filter((each) => scan.isFor(each));
    t.deepEqual(receivers, [group]);
  }
});

import test from 'ava';
import { PhxError } from '../../src/ts/errors.js';
import { encodeFetchedItem } from '../../src/ts/protocol/item_rewrite.js';
import { UINT64_MAX } from '../../src/ts/protocol/limits.js';
import { decode, encode, type QItem } from '../../src/ts/protocol/messages.js';
import { like } from '../support/like.js';
import { fc } from '../support/seeded.js';
import { damaged, item_bytes } from './arbitrary_adds.js';

/** Returns the item from `read`, encoded again as hexadecimal, or null if decoding failed. */
function reencoded(read: () => QItem | undefined): string | null {
  try {
    return Buffer.from(encode('QItem', read() ?? {})).toString('hex');
  } catch (error) {
    if (error instanceof PhxError && error.code === 'PROTOBUF_PARSE') return null;
    throw error;
  }
}

/** Wraps an encoded item in a GetResponse, as the length-delimited field 1. */
function framed(item: Uint8Array): Buffer {
  const length = item.length < 0x80 ? [item.length] : [(item.length & 0x7f) | 0x80, item.length >>> 7];
  return Buffer.concat([Buffer.from([0x0a, ...length]), item]);
}

test('decodes valid and corrupted items as the generated code does', (t) => {
  fc.assert(
    fc.property(fc.oneof(item_bytes, damaged(item_bytes)), (bytes) => {
      const expected = reencoded(() => decode('QItem', bytes));
      return reencoded(() => decode('GetResponse', framed(bytes)).items[0]) === expected;
    }),
    { numRuns: 2_000 },
  );
  t.pass();
});

test('reads items, cursors and the redirect address, and merges repeated sub-messages', (t) => {
  const parts = [
    encode('GetResponse', { items: [{ pub_id: 1 }], prev_cursor_id: 5n, redirect_addr: { ip: 'ä', port: 1 } }),
    encode('GetResponse', { items: [{ pub_id: 2 }], next_cursor_id: UINT64_MAX, redirect_addr: { port: 2 } }),
  ];
  const response = decode('GetResponse', Buffer.concat(parts));
  t.deepEqual(
    response.items.map(({ pub_id }) => pub_id),
    [1, 2],
  );
  like(t, response, { prev_cursor_id: 5n, next_cursor_id: UINT64_MAX });
  t.deepEqual(response.redirect_addr, { ip: 'ä', port: 2, paxos_port: 0 });
});

test('decodes the session field, including its crashes', (t) => {
  // `session` is the store's information about the consumer that polls a queue. `crashes` lists earlier consumer
  // crashes, each with the last item that was in flight. `isolated` means that this item was running alone.
  const crashes = [
    { cursor_id: 9n, isolated: false },
    { cursor_id: 4n, isolated: true },
  ];
  const progress = { finished: [{ cursor_id: 4n, outcome: 2 }] };
  const session = {
    standby: true,
    lag_ms: 70n,
    crashes,
    progress,
    log_position: 8n,
    next_digest: 2n ** 63n + 5n,
    diverged: true,
  };
  t.deepEqual(decode('GetResponse', encode('GetResponse', { session })).session, session);
});

test('an item keeps unknown fields and text that is not UTF-8 when it is encoded again', (t) => {
  const known = encode('QItem', { buffer: Buffer.from('a'), count: 1, meta: { uin: 7n } });
  const extras = {
    'item field 1000': 'c23e03010203',
    'meta field 1000': 'ca0c03c03e05',
    'client_id of invalid UTF-8': 'ca0c05ba0302fffe',
  };
  for (const [name, hex] of Object.entries(extras)) {
    const [item] = decode('GetResponse', framed(Buffer.concat([known, Buffer.from(hex, 'hex')]))).items;
    if (item === undefined) throw new Error('the reply has no item');
    const again = Buffer.from(encodeFetchedItem({ ...item, count: 2, buffer: Buffer.from('b') }));
    t.true(again.includes(Buffer.from(hex, 'hex')), name);
    like(t, decode('QItem', again), { count: 2, buffer: Buffer.from('b'), meta: { uin: 7n } }, name);
  }
  // The decoder keeps an item's encoded bytes in `original` only if encoding its fields again would lose something.
  // This item has no unknown fields and no invalid text, so it needs no such copy.
  t.false('original' in (decode('GetResponse', framed(known)).items[0] ?? {}));
});

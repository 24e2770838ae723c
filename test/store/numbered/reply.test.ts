import test from 'ava';
import { decode, encode, type Init, type QItem } from '../../../src/ts/protocol/messages.js';
import { addReply, frameItems, getReply, refusalReply } from '../../../src/ts/store/numbered/reply.js';
import { NO_CURSOR, testItem } from '../requests.js';
import { type StoredItem, windowOf } from './queue/item_window.js';

function getBody(items: readonly StoredItem[], prev: number, next: number): Uint8Array {
  const { window, values } = windowOf(items);
  return Buffer.concat(getReply([frameItems(window, values)], { prev, next }));
}

function stored(item: Init<QItem>, cursor: number): StoredItem {
  return { cursor, bytes: encode('QItem', item) };
}

test('replies match those of the C++ original byte for byte', (t) => {
  t.is(Buffer.concat(addReply(240)).toString('hex'), '08f001aa0600');
  t.is(Buffer.concat(addReply(null)).toString('hex'), 'aa0600');
  t.is(Buffer.concat(refusalReply(null)).toString('hex'), 'aa0600');
  const master = { ip: '127.0.0.1', port: 5100, paxos_port: 5101 };
  t.is(Buffer.concat(refusalReply(master)).toString('hex'), 'aa06110a093132372e302e302e3110ec2718ed27');
  t.is(Buffer.from(getBody([], 192, 192)).toString('hex'), '58c00160c001aa0600');
});

test('each item gets its own cursor, whichever cursor_id the producer sent', (t) => {
  const cursors = [1, 127, 128, 2 ** 32 + 1, Number.MAX_SAFE_INTEGER];
  const items = cursors.flatMap((cursor) => [
    stored(testItem('none'), cursor),
    stored(testItem('small', { cursor_id: 3n }), cursor),
    stored(testItem('absent', { cursor_id: undefined }), cursor),
  ]);
  const answer = decode('GetResponse', getBody(items, 5, 9));
  t.deepEqual(
    answer.items.map((item) => item.cursor_id),
    cursors.flatMap((cursor) => [BigInt(cursor), BigInt(cursor), BigInt(cursor)]),
  );
  for (const [i, item] of answer.items.entries()) {
    const sent = items[i];
    t.deepEqual({ ...item, cursor_id: 0n }, { ...decode('QItem', sent?.bytes ?? Buffer.alloc(0)), cursor_id: 0n });
  }
  t.is(answer.prev_cursor_id, 5n);
  t.is(answer.next_cursor_id, 9n);
});

test('preserves unknown fields of an item', (t) => {
  const unknown = Buffer.from('c23e03616263', 'hex');
  const bytes = Buffer.concat([encode('QItem', testItem('x')), unknown]);
  const body = getBody([{ cursor: 1, bytes }], 0, 1);
  t.true(Buffer.from(body).includes(unknown));
  t.is(decode('GetResponse', body).items[0]?.cursor_id, 1n);
});

test('encodes "no cursor" as 2^64 - 1', (t) => {
  const answer = decode('GetResponse', getBody([], 0, 0));
  t.is(answer.prev_cursor_id, NO_CURSOR);
  t.is(answer.next_cursor_id, NO_CURSOR);
});

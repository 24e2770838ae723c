import test from 'ava';
import { writeItem } from '../../src/ts/protocol/item_writer.js';
import { UINT64_MAX } from '../../src/ts/protocol/limits.js';
import { encode } from '../../src/ts/protocol/messages.js';
import { fc } from '../support/seeded.js';
import { IS_SOAK } from '../support/tiers.js';

const u64 = fc.bigInt({ min: 0n, max: UINT64_MAX });
const i32 = fc.integer({ min: -(2 ** 31), max: 2 ** 31 - 1 });

const oneOf = <T>(...values: T[]): fc.Arbitrary<T> => fc.constantFrom(...values);

test('writes the same bytes as the generated encoder', (t) => {
  const items = fc.record({
    buffer: fc.uint8Array({ maxLength: 40_000, size: 'max' }),
    buffer_type: fc.nat(),
    consumer_group_ids: u64,
    pub_id: i32,
    topic_id: i32,
    handle_id: i32,
    uin: fc.oneof(u64, fc.constantFrom(0n, 127n, 128n, 2n ** 32n - 1n, 2n ** 32n, 2n ** 35n, UINT64_MAX)),
    hash: fc.nat({ max: 2 ** 32 - 1 }),
    now_ms: fc.integer({ min: 0, max: 2 ** 45 }),
    client_id: fc.string({ unit: 'grapheme', maxLength: 300 }),
    names: fc.array(fc.string({ maxLength: 60 }), { maxLength: 3 }),
  });
  // Consecutive items of a real producer share most fields. These items exercise the cache of common fields.
  const similar_items = fc.record({
    buffer: fc.uint8Array({ maxLength: 300 }),
    buffer_type: oneOf(0, 1),
    consumer_group_ids: oneOf(1n, UINT64_MAX),
    pub_id: oneOf(1, 300),
    topic_id: oneOf(1, 1_000),
    handle_id: oneOf(1, -1),
    uin: u64,
    hash: fc.nat({ max: 2 ** 32 - 1 }),
    now_ms: oneOf(1_700_000_000_000, 1_700_000_000_001),
    client_id: oneOf('', 'one'),
    names: oneOf([], ['a']),
  });
  fc.assert(
    fc.property(fc.oneof(items, similar_items), ({ names, now_ms, ...item }) => {
      const { buffer, buffer_type, consumer_group_ids, pub_id, topic_id, handle_id, uin, hash, client_id } = item;
      const user_cookies = { cookies: names.map((key) => ({ key, val: Buffer.from(key) })) };
      const time = { atime: BigInt(Math.floor(now_ms / 1000)), atime_ms: now_ms % 1000 };
      const ids = { topic_id, handle_id, uin, consumer_group_ids, pub_id };
      const meta = { ...ids, hash: BigInt(hash), ...time, client_id, user_cookies };
      const rest = { count: 0, sys_cookies: {}, cursor_id: UINT64_MAX, meta };
      const expected = encode('QItem', { buffer, buffer_type, consumer_group_ids, pub_id, ...time, ...rest });
      const written = writeItem({ ...item, now_ms, user_cookies: encode('Cookies', user_cookies) });
      return Buffer.compare(written, expected) === 0;
    }),
    { numRuns: IS_SOAK ? 2_000 : 200 },
  );
  t.pass();
});

test('later items do not overwrite earlier ones', (t) => {
  const item = {
    buffer_type: 0,
    consumer_group_ids: 1n,
    pub_id: 1,
    topic_id: 1,
    handle_id: 1,
    uin: 1n,
    hash: 1,
    now_ms: 1,
    client_id: '',
    user_cookies: new Uint8Array(),
  };
  const written = Array.from({ length: 500 }, (_, n) => writeItem({ ...item, buffer: Buffer.from(`item ${n}`) }));
  t.true(written.every((bytes, n) => Buffer.from(bytes).includes(`item ${n}`)));
});

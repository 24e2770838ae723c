import test from 'ava';
import { varintBytes, writeVarint } from '../../src/ts/common/encoding/varint.js';
import { encode } from '../../src/ts/protocol/messages.js';
import { fc } from '../support/seeded.js';

test('writes the same varints as protobufjs, from 0 to 2^53 - 1', (t) => {
  const boundaries = Array.from({ length: 53 }, (_, bit) => [2 ** bit - 1, 2 ** bit, 2 ** bit + 1]).flat();
  for (const value of [...boundaries, Number.MAX_SAFE_INTEGER, ...fc.sample(fc.maxSafeNat(), 200)]) {
    // The first byte is the field's tag.
    const expected = [...encode('AddResponse', { cursor_id: BigInt(value) }).subarray(1)];
    const target = new Uint8Array(12);
    const end = writeVarint(target, 2, value);
    t.deepEqual([...target.subarray(2, end)], expected, String(value));
    t.is(varintBytes(value), expected.length, String(value));
  }
});

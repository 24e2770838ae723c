import test from 'ava';
import { readU32, readU64, writeU32, writeU64 } from '../../../src/ts/common/encoding/little_endian.js';

test('writes and reads the same bytes as Buffer does', (t) => {
  for (const value of [0, 1, 255, 256, 2 ** 31, 2 ** 32 - 1, 2 ** 32, 1_798_000_000_123, 2 ** 53 - 1]) {
    const [expected, bytes] = [Buffer.alloc(13), Buffer.alloc(13)];
    expected.writeBigUInt64LE(BigInt(value), 1);
    expected.writeUInt32LE(value % 2 ** 32, 9);
    writeU64(bytes, 1, value);
    writeU32(bytes, 9, value);
    t.deepEqual(bytes, expected);
    t.deepEqual([readU64(bytes, 1), readU32(bytes, 9)], [value, value % 2 ** 32]);
  }
});

test('drops the fraction of a time', (t) => {
  const bytes = new Uint8Array(8);
  writeU64(bytes, 0, 2 ** 33 - 0.25);
  t.is(readU64(bytes, 0), 2 ** 33 - 1);
});

import test from 'ava';
import { crc32c, crc32cOfView, crc32cU32 } from '../../../src/ts/wal/format/crc32c.js';
import { fc } from '../../support/seeded.js';
import { crc32cBitwise } from '../checksum.js';

test('matches the standard check value and the vectors of RFC 3720', (t) => {
  t.is(crc32c(Buffer.from('123456789')), 0xe3069283);
  t.is(crc32c(new Uint8Array(32)), 0x8a9136aa);
  t.is(crc32c(new Uint8Array(32).fill(0xff)), 0x62a8ab43);
  t.is(crc32c(Uint8Array.from({ length: 32 }, (_, byte) => byte)), 0x46dd794e);
});

test('matches a bitwise implementation on any range, in one call or two', (t) => {
  const property = fc.property(fc.uint8Array({ maxLength: 300 }), fc.nat(300), fc.nat(300), (bytes, one, other) => {
    const [start, end] = [Math.min(one, other, bytes.length), Math.min(Math.max(one, other), bytes.length)];
    const expected = crc32cBitwise(bytes.subarray(start, end));
    const view = new DataView(bytes.buffer, bytes.byteOffset + start, end - start);
    if (crc32cOfView(view, 0, end - start) !== expected) return false;
    const middle = start + Math.floor((end - start) / 3);
    return (
      crc32c(bytes, start, end) === expected && crc32c(bytes, middle, end, crc32c(bytes, start, middle)) === expected
    );
  });
  t.notThrows(() => fc.assert(property));
});

test('crc32cU32 equals the checksum of the four little-endian bytes', (t) => {
  const property = fc.property(fc.nat(0xffff_ffff), fc.nat(0xffff_ffff), (value, crc) => {
    const bytes = Buffer.alloc(4);
    bytes.writeUInt32LE(value);
    return crc32cU32(value, crc) === crc32cBitwise(bytes, crc);
  });
  t.notThrows(() => fc.assert(property));
});

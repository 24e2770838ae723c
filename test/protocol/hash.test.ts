import test from 'ava';
import { encodeAddr } from '../../src/ts/protocol/address.js';
import {
  crc32,
  crc32Int32,
  crc32Uint64,
  hashInt32,
  hashUint64,
  itemHash,
  murmurHash64A,
} from '../../src/ts/protocol/hash.js';
import { UINT64_MAX } from '../../src/ts/protocol/limits.js';
import { fc } from '../support/seeded.js';

test('MurmurHash64A matches the C++ original', (t) => {
  t.is(hashInt32(1, 0n), 17666132492028397833n);
  t.is(hashUint64(123n, 0n), 17212048185146527427n);
});

test('MurmurHash64A maps known lock keys to their expected Paxos groups', (t) => {
  const groupOf = (key: string): bigint => (murmurHash64A(Buffer.from(key), 0xc70f6907n) >> 32n) % 100n;
  t.is(groupOf('1000-1-1-0'), 34n);
  t.is(groupOf('__scheduler__.__master__'), 4n);
});

test('the hash of an integer equals the hash of its little-endian bytes', (t) => {
  fc.assert(
    fc.property(fc.integer(), fc.bigInt({ min: 0n, max: UINT64_MAX }), (value, seed) => {
      const bytes = Buffer.alloc(4);
      bytes.writeInt32LE(value);
      return hashInt32(value, seed) === murmurHash64A(bytes, seed);
    }),
  );
  fc.assert(
    fc.property(fc.bigInt({ min: 0n, max: UINT64_MAX }), (value) => {
      const bytes = Buffer.alloc(8);
      bytes.writeBigUInt64LE(value);
      return hashUint64(value, 7n) === murmurHash64A(bytes, 7n);
    }),
  );
  t.pass();
});

test('the hash of a view ignores the bytes outside it', (t) => {
  const whole = Buffer.from('xx1000-1-1-0yy');
  t.is(murmurHash64A(whole.subarray(2, 12), 5n), murmurHash64A(Buffer.from('1000-1-1-0'), 5n));
});

test('CRC-32 matches zlib', (t) => {
  t.is(crc32(Buffer.from('123456789')), 0xcbf43926);
  t.is(crc32(Buffer.from('6789'), crc32(Buffer.from('12345'))), 0xcbf43926);
  const bytes = Buffer.alloc(12);
  bytes.writeBigUInt64LE(2n ** 64n - 77n);
  bytes.writeInt32LE(-5, 8);
  t.is(crc32Int32(-5, crc32Uint64(2n ** 64n - 77n, 9)), crc32(bytes, 9));
});

test('the item hash matches the C++ original', (t) => {
  t.is(itemHash(Buffer.from('hello'), 123n, 1700000000123), 482960090);
});

test('the item hash covers all 64 bits of the time, for short and long payloads', (t) => {
  for (const now_ms of [0, 2 ** 31, 2 ** 32 - 1, 2 ** 32, 1700000000123, 2 ** 53 - 1]) {
    for (const buffer of [0, 79, 80, 1_000].map((length) => Buffer.alloc(length, 7))) {
      t.is(itemHash(buffer, 5n, now_ms), crc32Uint64(BigInt(now_ms), crc32Uint64(5n, crc32(buffer))));
    }
  }
});

test('encodes an address as the C++ original does', (t) => {
  t.is(encodeAddr({ ip: '127.0.0.1', port: 8001, paxos_port: 0 }), 72058140023128064n);
  t.is(encodeAddr({ ip: '127.0.0.1', port: 8001 }), 72058140023128064n);
  t.is(encodeAddr({ ip: '255.255.255.255', port: 65535, paxos_port: 65535 }), UINT64_MAX);
});

test('encodes a host name or an IPv6 address by a hash that never changes', (t) => {
  t.is(encodeAddr({ ip: 'store1.example.com', port: 5100, paxos_port: 5101 }), 16660599519651907687n);
  t.is(encodeAddr({ ip: '::1', port: 8001 }), 17001834379741899753n);
  t.not(encodeAddr({ ip: '::1', port: 8002 }), encodeAddr({ ip: '::1', port: 8001 }));
});

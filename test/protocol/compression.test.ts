import test from 'ava';
import { type Compressor, Decompression, gzip, hasZstd, identity, zstd } from '../../src/ts/protocol/compression.js';
import { fc } from '../support/seeded.js';

const bytes = fc.uint8Array({ maxLength: 2_000 });

function assertRoundTrips(t: { deepEqual(one: unknown, other: unknown): unknown }, compressor: Compressor): void {
  fc.assert(
    fc.property(bytes, (buffer) => {
      t.deepEqual(Buffer.from(compressor.decompress(compressor.compress(buffer))), Buffer.from(buffer));
    }),
  );
}

test('identity and gzip round-trip any payload', (t) => {
  assertRoundTrips(t, identity);
  assertRoundTrips(t, gzip());
  assertRoundTrips(t, gzip({ level: 9 }));
  t.deepEqual([identity.buffer_type, gzip().buffer_type], [0, 1001]);
  t.true(gzip().compress(Buffer.alloc(1_000)).length < 100);
});

const zstd_test = hasZstd() ? test : test.skip;
if (!hasZstd()) console.log(`skipped: zstd, which Node.js ${process.versions.node} does not have`);

zstd_test('zstd round-trips any payload and enforces the size limit', (t) => {
  assertRoundTrips(t, zstd());
  assertRoundTrips(t, zstd({ level: 19 }));
  t.is(zstd().buffer_type, 1002);
  t.throws(() => zstd({ decompressed_bytes_max: 10 }).decompress(zstd().compress(Buffer.alloc(11))));
});

const no_zstd_test = hasZstd() ? test.skip : test;

no_zstd_test('without zstd support, creating or looking up the zstd compressor throws CONFIG', (t) => {
  t.throws(() => zstd(), { code: 'CONFIG', message: /no zstd/ });
  t.throws(() => new Decompression().of(1002), { code: 'CONFIG' });
});

test('decompression throws for oversized output and for invalid input', (t) => {
  const large = gzip().compress(Buffer.alloc(1_001));
  t.is(gzip({ decompressed_bytes_max: 1_001 }).decompress(large).length, 1_001);
  t.throws(() => gzip({ decompressed_bytes_max: 1_000 }).decompress(large));
  t.throws(() => gzip().decompress(Buffer.from('no gzip')));
});

test('an application can add compressors, each with a unique buffer_type other than 0', (t) => {
  const custom = { ...identity, buffer_type: 7 };
  t.is(new Decompression([custom]).of(7), custom);
  t.is(new Decompression().of(7), undefined);
  t.is(new Decompression().of(0), undefined);
  t.is(new Decompression().of(1001)?.buffer_type, 1001);
  for (const wrong of [[identity], [custom, custom]]) t.throws(() => new Decompression(wrong), { code: 'CONFIG' });
});

import { crc32 as zlibCrc32 } from 'node:zlib';
import test from 'ava';
import { crc32 } from '../../../src/ts/common/addon/checksum.js';
import { nativeAvailable } from '../../../src/ts/wal/open.js';
import { fc } from '../../support/seeded.js';

test("crc32 matches zlib's, in one call or continued", (t) => {
  const { available, reason } = nativeAvailable();
  t.log(available ? 'with the addon' : `without the addon: ${reason}`);
  const bytes = fc.uint8Array({ maxLength: 5_000, size: 'max' });
  fc.assert(
    fc.property(bytes, bytes, (one, other) => {
      const expected = zlibCrc32(Buffer.concat([one, other]));
      t.is(crc32(other, crc32(one)), expected);
      t.is(crc32(Buffer.concat([one, other])), expected);
    }),
  );
});

import test from 'ava';
import { extendDigest, RunningDigest } from '../../../src/ts/store/shared/digest.js';
import { fc } from '../../support/seeded.js';

test('extendDigest matches RunningDigest.add, including for cursors above 32 bits', (t) => {
  const uint32 = fc.integer({ min: 0, max: 2 ** 32 - 1 });
  const point = fc.record({ items: fc.nat(), a: fc.integer(), b: fc.integer() });
  const base = fc.integer({ min: 0, max: 2 ** 52 });
  fc.assert(
    fc.property(point, base, fc.array(fc.tuple(uint32, fc.integer())), (before, cursor_base, items) => {
      const digest = new RunningDigest(before);
      for (const [cursor, checksum] of items) digest.add(cursor_base + cursor, checksum);
      const cursors = Uint32Array.from(items, ([cursor]) => cursor);
      const checksums = Uint32Array.from(items, ([, checksum]) => checksum);
      t.deepEqual(extendDigest(before, { cursor_base, cursors, checksums }), digest.point());
    }),
  );
});

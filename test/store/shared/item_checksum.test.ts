/**
 * Tests the checksum of one item, and the digest (a running hash of cursors and checksums) that `walkFrame` and
 * `WalkedItems` compute from the bytes of a Get reply.
 */
import test from 'ava';
import { viewOf } from '../../../src/ts/common/encoding/data_view.js';
import { encode } from '../../../src/ts/protocol/messages.js';
import { walkFrame } from '../../../src/ts/store/numbered/reconciliation/frame_walk.js';
import { WalkedItems } from '../../../src/ts/store/numbered/reconciliation/walked_items.js';
import { frameItems } from '../../../src/ts/store/numbered/reply.js';
import { RunningDigest } from '../../../src/ts/store/shared/digest.js';
import { itemChecksum } from '../../../src/ts/store/shared/item_checksum.js';
import { fc } from '../../support/seeded.js';
import { windowOf } from '../numbered/queue/item_window.js';
import { testItem } from '../requests.js';

const checksumOf = (bytes: Uint8Array): number => itemChecksum(viewOf(bytes), 0, bytes.length);

test('a flipped bit changes the checksum at every position and length', (t) => {
  fc.assert(
    fc.property(fc.uint8Array({ minLength: 1, maxLength: 70 }), fc.nat(), fc.nat(7), (bytes, position, bit) => {
      const flipped = new Uint8Array(bytes);
      const at = position % bytes.length;
      flipped[at] = (bytes[at] ?? 0) ^ (1 << bit);
      t.not(checksumOf(flipped), checksumOf(bytes));
    }),
    { numRuns: 5_000 },
  );
});

test('the checksum does not depend on the offset of the bytes', (t) => {
  fc.assert(
    fc.property(fc.uint8Array({ maxLength: 70 }), fc.nat(20), (bytes, before) => {
      const inside = Buffer.concat([Buffer.alloc(before, 1), bytes, Buffer.alloc(3, 2)]).subarray(1);
      const start = Math.max(0, before - 1);
      if (before > 0) t.is(itemChecksum(viewOf(inside), start, start + bytes.length), checksumOf(bytes));
    }),
  );
  t.is(checksumOf(Buffer.from('phxqueue')), 954_522_917, 'the checksum is the same in every release');
});

test('computes the digest of a reply with small and large items', (t) => {
  const sizes = [70_000, 10, 200_000, 65_536];
  const stored = sizes.map((size, i) => ({ cursor: i + 1, bytes: encode('QItem', testItem('x'.repeat(size))) }));
  const { window, values } = windowOf(stored);
  // `WalkedItems` holds the cursors and checksums of the items that a Get has scanned.
  const [walked, digest, expected] = [new WalkedItems(), new RunningDigest(), new RunningDigest()];
  walkFrame(window, values, frameItems(window, values), walked);
  t.is(walked.takeInto(digest, Number.POSITIVE_INFINITY), sizes.length);
  for (const { cursor, bytes } of stored) expected.add(cursor, checksumOf(bytes));
  t.deepEqual(digest.point(), expected.point());
});

test('the digest of a reply matches the appended items, and any flipped bit changes it', (t) => {
  const { cursor_id: _, ...without_cursor } = testItem('some text');
  const stored = [
    { cursor: 300, bytes: encode('QItem', { ...without_cursor, cursor_id: 5n }), is_wanted: true },
    { cursor: 301, bytes: encode('QItem', testItem('filtered out')), is_wanted: false },
    { cursor: 302, bytes: encode('QItem', without_cursor), is_wanted: true },
    { cursor: 305, bytes: encode('QItem', testItem('filtered out, too')), is_wanted: false },
  ];
  const { window, values } = windowOf(stored);
  const frame = frameItems(window, values);
  const read = (): unknown => {
    const [walked, digest] = [new WalkedItems(), new RunningDigest()];
    walkFrame(window, values, frame, walked);
    return { delivered: walked.takeInto(digest, Number.POSITIVE_INFINITY), ...digest.point() };
  };
  const expected = new RunningDigest();
  for (const { cursor, bytes } of stored) expected.add(cursor, checksumOf(bytes));
  t.deepEqual(read(), { delivered: 2, ...expected.point() });
  for (let at = 0; at < frame.length; at += 1) {
    for (let bit = 0; bit < 8; bit += 1) {
      frame[at] = (frame[at] ?? 0) ^ (1 << bit);
      t.notDeepEqual(read(), { delivered: 2, ...expected.point() }, `bit ${bit} of byte ${at}`);
      frame[at] = (frame[at] ?? 0) ^ (1 << bit);
    }
  }
});

import { randomBytes } from 'node:crypto';
import test from 'ava';
import { loadNative } from '../../../src/ts/common/addon/loader.js';
import { viewOf } from '../../../src/ts/common/encoding/data_view.js';
import { itemChecksum } from '../../../src/ts/store/shared/item_checksum.js';

const native = loadNative();

if ('binding' in native) {
  test('the addon computes the checksum that JavaScript does, for every remainder of the length', (t) => {
    const bytes = randomBytes(200);
    for (let end = 3; end < bytes.length; end += 1) {
      t.is(native.binding.itemChecksum(bytes.subarray(3, end)), itemChecksum(viewOf(bytes), 3, end));
    }
  });
}

test('a large item has the checksum that release 0.6.0 has stored', (t) => {
  t.is(itemChecksum(viewOf(Buffer.alloc(70_010, 'phxqueue!').subarray(2)), 1, 70_004), 419314413);
});

import test from 'ava';
import { viewOf } from '../../../../src/ts/common/encoding/data_view.js';
import { copyBytes } from '../../../../src/ts/store/numbered/queue/copy_bytes.js';

test('copies ranges of every length without touching the neighbouring bytes', (t) => {
  for (let length = 0; length <= 600; length += 1) {
    const source = Uint8Array.from({ length: length + 3 }, (_, i) => 1 + (i % 251));
    const target = new Uint8Array(length + 5);
    t.is(copyBytes(viewOf(target), 5, viewOf(source), 3, source.length), target.length);
    t.deepEqual(target, Uint8Array.of(0, 0, 0, 0, 0, ...source.subarray(3)), `${length} bytes, up to the end of both`);

    const between = new Uint8Array(length + 2);
    copyBytes(viewOf(between), 1, viewOf(source), 1, 1 + length);
    t.deepEqual(between, Uint8Array.of(0, ...source.subarray(1, 1 + length), 0), `${length} bytes in between`);
  }
});

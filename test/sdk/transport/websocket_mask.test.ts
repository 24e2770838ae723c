import test from 'ava';
import { mask, unmask } from '../../../src/ts/sdk/transport/websocket_mask.js';

test('masking gives the bytes that RFC 6455 defines, at every length and alignment', (t) => {
  const bytes = Buffer.from(Array.from({ length: 300 }, (_, at) => (at * 37) % 256));
  const key = Buffer.from([9, 0x81, 0x02, 0xf3, 0x44]).subarray(1);
  for (const length of [0, 1, 255, 256, 257, 258, 259]) {
    for (const offset of [0, 1, 2, 3]) {
      const source = bytes.subarray(offset, offset + length);
      const output = Buffer.alloc(offset + length + 2);
      mask(source, key, output.subarray(1), offset, length);
      const masked = source.map((byte, at) => byte ^ (key[at % 4] ?? 0));
      t.deepEqual(output, Buffer.concat([Buffer.alloc(offset + 1), masked, Buffer.alloc(1)]));
      const payload = output.subarray(offset + 1, -1);
      unmask(payload, key);
      t.deepEqual(payload, source);
    }
  }
});

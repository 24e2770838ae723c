import test from 'ava';
import { recentText } from '../../../src/ts/common/encoding/recent_texts.js';

function read(text: string): string | undefined {
  const bytes = Buffer.from(`<${text}>`);
  return recentText(bytes, 1, bytes.length - 1);
}

test('keeps texts apart that share a slot', (t) => {
  const texts = ['a1b1c', 'a2b1c', 'a2b1c', 'a1b1c', 'a1b2c'];
  t.deepEqual(texts.map(read), texts);
});

test('leaves empty, long and non-ASCII texts to its caller', (t) => {
  t.deepEqual(['', 'x'.repeat(41), 'größe'].map(read), [undefined, undefined, undefined]);
});

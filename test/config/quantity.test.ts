import test from 'ava';
import { sizeUnits, timeUnits, wholeNumberOf } from '../../src/ts/config/syntax/quantity.js';

test('a duration in a file may have several units, and a size may be in Ki, Mi or Gi', (t) => {
  const seconds = (text: string) => wholeNumberOf(text, timeUnits('s'));
  t.deepEqual(['1h30m', '1h 30min', '1 d 1 s'].map(seconds), [5_400n, 5_400n, 86_401n]);
  for (const text of ['1h30', '30m1h', '1m1m', '-1h30m', '1s500ms', '1h30x']) t.is(seconds(text), null, text);
  const mebibytes = (text: string) => wholeNumberOf(text, sizeUnits('MiB'));
  t.deepEqual(['2Gi', '3Mi', '1024Ki', '1g1m'].map(mebibytes), [2_048n, 3n, 1n, null]);
});

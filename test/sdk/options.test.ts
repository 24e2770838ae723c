import { once } from 'node:events';
import test from 'ava';
import { readTimeout } from '../../src/ts/sdk/base/options.js';

test('a time limit of another type is ignored with a warning', async (t) => {
  const warned = once(process, 'warning');
  t.is(readTimeout('timeoutMs', true, 30_000), 30_000);
  const [{ message }] = await warned;
  t.regex(message, /^timeoutMs is ignored, because it must be a number of milliseconds/);
});

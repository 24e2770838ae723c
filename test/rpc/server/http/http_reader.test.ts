import test from 'ava';
import { parseWithReader } from './http_parsers.js';

const HEAD = 'POST /a HTTP/1.1\r\nContent-Length: 3\r\n\r\n';

test('distinguishes a repeated head from a similar one, wherever the input is split', (t) => {
  const bytes = Buffer.from(
    `${HEAD}abc${HEAD}def\r\n${HEAD}ghi${HEAD.replace('/a', '/b')}jkl${HEAD.replace('3', '4')}mnop`,
  );
  const whole = parseWithReader([bytes]);
  t.deepEqual(
    whole.requests.map(({ target, body }) => `${target} ${body}`),
    ['/a abc', '/a def', '/a ghi', '/b jkl', '/a mnop'],
  );
  for (let cut = 1; cut < bytes.length; cut += 1) {
    t.deepEqual(parseWithReader([bytes.subarray(0, cut), bytes.subarray(cut)]), whole, `cut at ${cut}`);
  }
});

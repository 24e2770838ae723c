import test from 'ava';
import { NameCheck, timeoutOption } from '../../../src/ts/common/options/option_check.js';

function checker(): { names: NameCheck; lines: string[] } {
  const lines: string[] = [];
  const known = { pub_id: true, delay_ms: true, timeout_ms: true } as const;
  return { names: new NameCheck('field', known, (line) => lines.push(line)), lines };
}

test('each unknown name is reported once, with the nearest known name', (t) => {
  const { names, lines } = checker();
  names.check({ pub_id: 1, delay_ms: 2 });
  names.check({ pub_id: 1, delay: 2 });
  names.check({ delay: 2, timeoutMs: 3, colour: 4 });
  names.check({ pub_id: 1, delay: 2 });
  t.deepEqual(lines, [
    'unknown field "delay" is ignored; did you mean "delay_ms"?',
    'unknown field "timeoutMs" is ignored; did you mean "timeout_ms"?',
    'unknown field "colour" is ignored',
  ]);
});

test('the number of reported names is bounded', (t) => {
  const { names, lines } = checker();
  for (let n = 0; n < 500; n += 1) names.check({ [`name_${n}`]: n });
  t.is(lines.length, 100);
});

test('a timeout of 0, of Infinity or beyond the range of a timer means no limit', (t) => {
  const read = (given: number | undefined): number => timeoutOption('timeout_ms', given, 7, (line) => t.fail(line));
  t.deepEqual([undefined, 5, 2 ** 31 - 1].map(read), [7, 5, 2 ** 31 - 1]);
  for (const given of [0, Number.POSITIVE_INFINITY, 2 ** 31]) t.is(read(given), Number.POSITIVE_INFINITY);
});

test('a timeout that is negative or not a number gives the default and a warning', (t) => {
  const lines: string[] = [];
  const warn = (line: string): number => lines.push(line);
  for (const given of [-1, Number.NaN]) t.is(timeoutOption('timeout_ms', given, 7, warn), 7);
  t.is(lines.length, 2);
  t.regex(lines[1] ?? '', /^timeout_ms must be .* not NaN; using 7$/);
});

import test from 'ava';
import { parseTime } from '../../../src/ts/cli/phxqueue/values.js';

const NINE_O_CLOCK = [
  '2030-01-31T09:00:00Z',
  '2030-01-31t09:00:00z',
  '2030-01-31 10:00:00+01:00',
  '2030-01-31 09:00:00.000000123+00:00',
  '2030-01-31T09:00:00,000000123+00:00',
  '2030-01-31T03:30-05:30',
  '2030-01-31T09+00:00',
  '2030-01-31 10:00:00+01',
  '2030-01-31 10:00:00 +0100',
  '2030-01-31 10:00:00 +0100 CET',
  ' 2030-01-31 09:00:00 UTC\n',
  '20300131T090000Z',
  'Thu, 31 Jan 2030 10:00:00 +0100',
  'Thu, 31 Jan 2030 09:00:00 GMT',
  'Thu Jan 31 09:00:00 UTC 2030',
  'Thu Jan 31 10:00:00 2030 +0100',
  '@1896080400',
];

test('a time may have any usual form that names its zone', (t) => {
  for (const text of NINE_O_CLOCK) t.is(parseTime(text), '2030-01-31T09:00:00.000Z', text);
  t.is(parseTime('Tue Jan  1 09:00:00.25 UTC 2030'), '2030-01-01T09:00:00.250Z');
});

test('a time is refused if it is ambiguous or does not exist', (t) => {
  const ambiguous = ['2030-01-31 09:00:00', '2030-01-31', '2030-01-31 09:00:00 CST', '1896080400', ''];
  const impossible = ['2030-02-30T09:00:00Z', '2030-01-31T25:00:00Z', '31 Foo 2030 09:00:00 GMT', '@1896080400000'];
  for (const text of [...ambiguous, ...impossible]) t.throws(() => parseTime(text), { message: /its zone/ }, text);
});

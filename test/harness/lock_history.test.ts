import test from 'ava';
import { QueueTenures } from '../../harness/lock_history.js';

type Line = readonly [line: string, consumer: number];

function tenures(...lines: readonly Line[]): QueueTenures {
  const account = new QueueTenures();
  for (const [line, consumer] of lines) account.note(line, consumer);
  return account;
}

test('owners of a queue that come one after the other are fine, in whatever order their lines come', (t) => {
  const account = tenures(
    ['queue 7 token 12 from 300 to 400', 1],
    ['queue 7 token 3 from 100 to 200', 0],
    ['queue 7 token 3 from 150 to 299', 0],
    ['queue 8 token 4 from 100 to 900', 2],
    ['consume echo "1-1" succeeded!', 2],
  );
  t.is(account.count, 3);
  t.deepEqual(account.violations, []);
});

test('two owners at once, a token that two have, and no token are found', (t) => {
  const violation = (...lines: readonly Line[]): string => tenures(...lines).violations.join();
  t.regex(
    violation(['queue 7 token 3 from 100 to 301', 0], ['queue 7 token 12 from 300 to 400', 1]),
    /queue 7: an item was handled under token 3 after one under 12/,
  );
  t.regex(violation(['queue 7 token 3 from 1 to 2', 0], ['queue 7 token 3 from 3 to 4', 1]), /several consumers/);
  t.regex(violation(['queue 7 token 0 from 1 to 2', 0]), /without a lock/);
});

/** Tests `LockHistory`, with which the demo checks from the consumers' output that no queue had two owners at once. */
import test from 'ava';
import { LockHistory } from '../../../harness/lock_history.js';

type Line = readonly [line: string, consumer: number];

function historyOf(...lines: readonly Line[]): LockHistory {
  const history = new LockHistory();
  for (const [line, consumer] of lines) history.note(line, consumer);
  return history;
}

test('accepts successive owners of a queue, whatever the order of their lines', (t) => {
  const history = historyOf(
    ['queue 7 token 12 from 300 to 400', 1],
    ['queue 7 token 3 from 100 to 200', 0],
    ['queue 7 token 3 from 150 to 299', 0],
    ['queue 8 token 4 from 100 to 900', 2],
    ['consume echo "1-1" succeeded!', 2],
  );
  t.is(history.count, 3);
  t.deepEqual(history.violations, []);
});

test('detects overlapping owners, a shared token and a missing token', (t) => {
  const violation = (...lines: readonly Line[]): string => historyOf(...lines).violations.join();
  t.regex(
    violation(['queue 7 token 3 from 100 to 301', 0], ['queue 7 token 12 from 300 to 400', 1]),
    /queue 7: an item was handled under token 3 after one under 12/,
  );
  t.regex(violation(['queue 7 token 3 from 1 to 2', 0], ['queue 7 token 3 from 3 to 4', 1]), /several consumers/);
  t.regex(violation(['queue 7 token 0 from 1 to 2', 0]), /without a lock/);
});

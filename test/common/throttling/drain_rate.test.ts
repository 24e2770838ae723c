import test from 'ava';
import { DrainRate } from '../../../src/ts/common/throttling/drain_rate.js';

/** Confirms these numbers of messages, one in each second, and returns whether a batch may join 800 others. */
function admitsAfter(...counts: number[]): boolean {
  const rate = new DrainRate(10_000);
  for (const [second, count] of [1, ...counts].entries()) rate.record(count, count, 1_000 * second);
  return rate.admit(1_000, 800, 800, 10_000);
}

test('a backlog relies on the average of a steady rate, but on the slower half of a varying one', (t) => {
  t.true(admitsAfter(100, 100, 100, 100, 100));
  t.false(admitsAfter(50, 150, 50, 150, 100));
});

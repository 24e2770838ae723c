import test from 'ava';
import { FairBudget } from '../../../src/ts/common/throttling/fair_budget.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';

test('an owner that has used up its quota leaves room for another, and no request is too large', async (t) => {
  const budget = new FairBudget<string>({ bytes_max: 10, owner_bytes_max: 5 });
  t.true(await budget.take('a', 7, 0));
  t.deepEqual([budget.hasRoom('a'), budget.hasRoom('a', 7), budget.hasRoom('b')], [false, true, true]);
  t.true(await budget.take('b', 1_000, 0));
  t.deepEqual([budget.hasRoom('c'), budget.isWithinQuota('c')], [false, true]);
});

test('waiting owners take turns, and the requests of one owner keep their order', async (t) => {
  const budget = new FairBudget<string>({ bytes_max: 1, owner_bytes_max: 1 });
  const order: string[] = [];
  const run = async (name: string): Promise<void> => {
    t.true(await budget.take(name.charAt(0), 1, TEST_TIMEOUT_MS));
    order.push(name);
    budget.release(name.charAt(0), 1);
  };
  await Promise.all(['a1', 'a2', 'a3', 'a4', 'b1', 'b2'].map(run));
  t.deepEqual(order, ['a1', 'a2', 'b1', 'a3', 'b2', 'a4']);
});

test('a request whose wait has ended holds nothing', async (t) => {
  const budget = new FairBudget<string>({ bytes_max: 1, owner_bytes_max: 1 });
  budget.charge('a', 1);
  t.false(await budget.take('a', 1, 1));
  budget.release('a', 1);
  t.true(budget.hasRoom('a'));
});

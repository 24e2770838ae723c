import test from 'ava';
import { PROCESS_ENVIRONMENT } from '../../../../../src/ts/common/time/environment.js';
import { SearchBudget } from '../../../../../src/ts/store/features/results/master/search/search_budget.js';

/** Runs five searches of 100 steps of 1 ms on a fake clock. */
async function runSearches(commits_per_rest: number) {
  let [now_ms, rests] = [0, 0];
  const after = (delay_ms: number, run: () => void) => {
    now_ms += delay_ms;
    rests += 1;
    queueMicrotask(run);
    return () => undefined;
  };
  const environment = { ...PROCESS_ENVIRONMENT, monotonic_ms: () => now_ms, after };
  const budget = new SearchBudget(environment, () => 1 + rests * commits_per_rest);
  const search = async (): Promise<void> => {
    for (let step = 0; step < 100; step += 1) {
      await budget.pause();
      now_ms += 1;
    }
  };
  await Promise.all(Array.from({ length: 5 }, () => budget.run(search)));
  return { percent: Math.round((100 * 500) / now_ms), turn_ms: Math.round(500 / rests) };
}

test('searches take all the time of an idle replica, in short turns', async (t) => {
  t.deepEqual(await runSearches(0), { percent: 100, turn_ms: 3 });
});

test('all searches together take a sixth of the time of a replica that commits', async (t) => {
  t.deepEqual(await runSearches(1), { percent: 17, turn_ms: 3 });
});

test('a search that fails does not stop the next', async (t) => {
  const budget = new SearchBudget(PROCESS_ENVIRONMENT, () => 0);
  await t.throwsAsync(budget.run(() => Promise.reject(new Error('failed'))));
  t.is(await budget.run(async () => 'found'), 'found');
});

/** Declares the searches. Each simulator has a file of its own, because the soak lets files take turns. */
import test from 'ava';
import { REPLAY_EVERY } from '../campaign.js';
import { checkSeeds } from '../check_seeds.js';
import { SIMULATORS, type SimulatorName } from '../simulators.js';

const SEEDS_PER_TEST = 50;
const PROCESSES = 2;

/** Declares one test for each range of the seeds from 1 to `last`. */
export function testSeeds(simulator: SimulatorName, last: number): void {
  for (let from = 1; from <= last; from += SEEDS_PER_TEST) {
    test.serial(`${simulator}: all rules hold in seeds ${from} to ${from + SEEDS_PER_TEST - 1}`, async (t) => {
      const { replayed } = await checkSeeds(t, { simulator, from, count: SEEDS_PER_TEST, processes: PROCESSES });
      t.is(replayed, SEEDS_PER_TEST / REPLAY_EVERY, 'traces were compared');
    });
  }
}

/** One range is too small to reach every path, and tests share nothing, so this test repeats as many seeds as it needs. */
export function testRarePaths(simulator: SimulatorName, count: number): void {
  test.serial(`${simulator}: the first ${count} seeds reach every rare path`, async (t) => {
    const { neverReached } = await SIMULATORS[simulator].rarePaths();
    const until = (paths: ReadonlyMap<string, number>): boolean => neverReached(paths).length === 0;
    const { reached, seeds } = await checkSeeds(t, { simulator, from: 1, count, processes: PROCESSES, until });
    t.deepEqual(neverReached(reached), []);
    t.log(`${seeds} seeds were enough`);
  });
}

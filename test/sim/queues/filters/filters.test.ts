import test from 'ava';
import { IS_SOAK } from '../../../support/tiers.js';
import { TEST_TIMEOUT_MS } from '../../../support/waiting.js';
import { checkSeeds } from '../../check_seeds.js';
import { FILTER_PATHS } from './rare_paths.js';
import { FilterRestoreRun } from './restores.js';
import { withDrawnSteps } from './scenario.js';

const SEEDS = IS_SOAK ? 200 : 3;
const RESTORE_PATHS = [
  'a hold is restored',
  'a send between the cuts is skipped',
  'a moved partition is restored',
  'a backup is taken during a move',
  'a partition moves during a hold',
];

test.serial('each group gets its kinds in order and keeps its holds, under faults', async (t) => {
  await checkSeeds(t, { simulator: 'filters', from: 1, count: 2, processes: 1, replays: false });
});

test.serial('each group gets its kinds in order and keeps its holds, across moves and restores', async (t) => {
  t.timeout(TEST_TIMEOUT_MS + SEEDS * 5_000);
  const missing = new Set(IS_SOAK ? [...RESTORE_PATHS, ...FILTER_PATHS] : RESTORE_PATHS);
  for (let seed = 1; seed <= SEEDS; seed += 1) {
    const trace: string[] = [];
    const run = new FilterRestoreRun(seed, (line) => trace.push(line));
    const violations = await withDrawnSteps(seed, () => run.run());
    if (violations.length > 0) t.log(trace.join('\n'));
    t.deepEqual(violations, [], `seed ${seed}`);
    for (const name of run.reached) missing.delete(name);
  }
  t.deepEqual([...missing], []);
});

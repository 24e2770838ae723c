import test from 'ava';
import { IS_SOAK } from '../../../support/tiers.js';
import { TEST_TIMEOUT_MS } from '../../../support/waiting.js';
import { RestoreRun } from './restores.js';
import { WORKFLOW_PATHS } from './simulated.js';

const SEEDS = IS_SOAK ? 300 : 2;
const USUAL_PATHS = ['one store is restored', 'all stores are restored', 'the join of a child ends'];
const PATHS = IS_SOAK ? [...USUAL_PATHS, ...WORKFLOW_PATHS, 'a restore repeats a child'] : USUAL_PATHS;

test('a restore may repeat steps and children, but ends no join early and leaves none waiting', async (t) => {
  t.timeout(TEST_TIMEOUT_MS + SEEDS * 5_000);
  const missing = new Set(PATHS);
  for (let seed = 1; seed <= SEEDS; seed += 1) {
    const trace: string[] = [];
    const run = new RestoreRun(seed, (line) => trace.push(line));
    const violations = await run.run();
    if (violations.length > 0) t.log(trace.join('\n'));
    t.deepEqual(violations, [], `seed ${seed}`);
    for (const name of run.reached) missing.delete(name);
  }
  t.deepEqual([...missing], []);
});

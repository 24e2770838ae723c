import test, { type ExecutionContext } from 'ava';
import { IS_SOAK } from '../../../support/tiers.js';
import { TEST_TIMEOUT_MS } from '../../../support/waiting.js';
import { OrderRun } from './order_run.js';
import { UNDO_PATHS } from './programs.js';

const SEEDS = IS_SOAK ? 200 : 2;
const USUAL_PATHS = ['a refusal ends after its undos', 'an order is acknowledged after undos'];

async function checkSeeds(t: ExecutionContext, disturbance: 'move' | 'restore'): Promise<void> {
  t.timeout(TEST_TIMEOUT_MS + SEEDS * 5_000);
  const missing = new Set(IS_SOAK ? UNDO_PATHS : USUAL_PATHS);
  for (let seed = 1; seed <= SEEDS; seed += 1) {
    const trace: string[] = [];
    const run = new OrderRun(seed, (line) => trace.push(line));
    const violations = await run.run(disturbance);
    if (violations.length > 0) t.log(trace.join('\n'));
    t.deepEqual(violations, [], `seed ${seed}`);
    for (const name of run.reached) missing.delete(name);
  }
  t.deepEqual([...missing], []);
}

test.serial('an order ends fulfilled or undone, across restarts and moves', (t) => checkSeeds(t, 'move'));

test.serial('an order whose undos a restore has forgotten never ends as aborted with an effect', (t) =>
  checkSeeds(t, 'restore'),
);

/**
 * Checks that a lock never has two holders and that a lease outlasts its requested length only by a bounded time, given
 * bounded clock drift.
 */
import test from 'ava';
import { Random } from '../support/random.js';
import { IS_SOAK } from '../support/tiers.js';
import { type LeasePlan, LeaseWorld } from './lease_world.js';

const SEEDS = IS_SOAK ? 40 : 6;
const plan: LeasePlan = { drift: 0, replica_rate: 1, margin: 0, changes: 0.01, steps: 3_000 };

async function run(seeds: number, changes: Partial<LeasePlan>) {
  let grants = 0;
  let masters = 0;
  let longer_ms = 0;
  const violations: string[] = [];
  for (let seed = 1; seed <= seeds; seed += 1) {
    const world = new LeaseWorld(new Random(seed), { ...plan, ...changes });
    await world.run();
    grants += world.grants;
    masters += world.changes;
    longer_ms = Math.max(longer_ms, world.longer_ms);
    violations.push(...world.violations.map((violation) => `seed ${seed}: ${violation}`));
  }
  return { grants, masters, longer_ms, violations };
}

test('without drift, holders can safely use their whole lease', async (t) => {
  const { grants, masters, longer_ms, violations } = await run(SEEDS, {});
  t.log({ grants, masters, longer_ms });
  t.deepEqual(violations, []);
  t.true(grants > 10 * SEEDS && masters > 5 * SEEDS, `${grants} acquisitions, ${masters} changes of the master`);
});

test('with drift, a safety margin keeps the lock exclusive', async (t) => {
  const { violations } = await run(SEEDS, { drift: 0.02, margin: 1 / 8 });
  t.deepEqual(violations, []);
});

test('the simulation detects clocks that run far too fast or too slow', async (t) => {
  const fast = await run(5, { replica_rate: 1.3 });
  t.true(fast.violations.some((violation) => /got the lock/.test(violation)));
  const slow = await run(5, { replica_rate: 0.5, changes: 0 });
  t.true(slow.violations.some((violation) => /longer than its lease/.test(violation)));
});

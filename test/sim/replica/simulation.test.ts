import test from 'ava';
import { IS_SOAK } from '../../support/tiers.js';
import { TEST_TIMEOUT_MS } from '../../support/waiting.js';
import { type CampaignResult, REPLAY_EVERY, runCampaign, SEED_TIMEOUT_MS } from './campaign.js';
import type { Plan } from './faults.js';
import { neverReached } from './rare_paths.js';
import { Simulation } from './simulation.js';

const SEEDS = IS_SOAK ? 1_000 : 1;
const QUICK_SEED = 50;
const FIRST_SEED = IS_SOAK ? 1 : QUICK_SEED;
const FAULTS_MS = IS_SOAK ? 60_000 : 30_000;
/** Each process spends its first seed on compiling. */
const PROCESSES = IS_SOAK ? 2 : 1;

test('all invariants hold under faults, and replayed seeds produce the same trace', async (t) => {
  t.timeout(SEED_TIMEOUT_MS);
  const failures: string[] = [];
  const result: CampaignResult = await runCampaign({
    from: FIRST_SEED,
    count: SEEDS,
    faults_ms: FAULTS_MS,
    processes: PROCESSES,
    replays: IS_SOAK,
    bail: false,
    onFailure: (seed, message) => failures.push(`${message}; replay: npm run sim -- --seed ${seed} --trace`),
    onProgress: () => t.timeout(SEED_TIMEOUT_MS),
  });
  t.deepEqual(failures, []);
  t.is(result.seeds, SEEDS);
  if (IS_SOAK) t.is(result.replayed, Math.ceil(SEEDS / REPLAY_EVERY), 'traces were compared');
  t.true(result.acknowledged > SEEDS * 100, 'the checks need enough acknowledged proposals');
  if (IS_SOAK) t.deepEqual(neverReached(result.reached), []);
});

test.serial('all invariants hold while followers get and apply values in batches', async (t) => {
  const seeds = IS_SOAK ? 100 : 1;
  t.timeout(TEST_TIMEOUT_MS + seeds * 10_000);
  const adjustPlan = (plan: Plan): Plan => ({
    ...plan,
    core: { ...plan.core, apply_batch_max: 32 },
    limits: { ...plan.limits, held_bytes_max: 16_384 },
  });
  for (let seed = 1; seed <= seeds; seed += 1) {
    const { acknowledged } = await new Simulation({ seed, faults_ms: FAULTS_MS / 3, adjustPlan }).run();
    t.true(acknowledged > 0, `seed ${seed}`);
  }
});

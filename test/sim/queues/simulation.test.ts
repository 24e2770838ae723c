import test from 'ava';
import { IS_SOAK } from '../../support/tiers.js';
import { REPLAY_EVERY, runCampaign, SEED_TIMEOUT_MS } from '../replica/campaign.js';
import { neverReached } from './rare_paths.js';
import { FAULTS_S, WORKER } from './scenario.js';

const SEEDS = IS_SOAK ? 500 : 1;
/** The full tier runs four ranges of seeds, each as a part of its own. */
const RANGE = Number(process.env['PHXQUEUE_TEST_SEED_RANGE'] ?? 0);
const QUICK_SEED = 52;
const FIRST_SEED = IS_SOAK ? RANGE * SEEDS + 1 : QUICK_SEED;

test('named queues keep their guarantees under faults, and replayed seeds produce the same trace', async (t) => {
  t.timeout(SEED_TIMEOUT_MS);
  const failures: string[] = [];
  const result = await runCampaign({
    worker: WORKER,
    from: FIRST_SEED,
    count: SEEDS,
    faults_ms: FAULTS_S * 1_000,
    // Each process spends its first seeds on compiling, which would double the cost of the quick tier.
    processes: IS_SOAK ? 2 : 1,
    replays: IS_SOAK,
    bail: false,
    onFailure: (seed, message) => failures.push(`${message}; replay: npm run sim:queues -- --seed ${seed} --trace`),
    onProgress: () => t.timeout(SEED_TIMEOUT_MS),
  });
  t.deepEqual(failures, []);
  t.is(result.seeds, SEEDS);
  if (IS_SOAK) t.is(result.replayed, Math.ceil(SEEDS / REPLAY_EVERY), 'traces were compared');
  t.is(new Set(result.hashes.values()).size, SEEDS, 'different seeds produce different traces');
  t.true(result.acknowledged > SEEDS * 20, 'the checks need enough acknowledged messages');
  if (IS_SOAK) t.deepEqual(neverReached(result.reached), []);
});

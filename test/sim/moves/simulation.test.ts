import test from 'ava';
import { FAULTS_S } from '../queues/scenario.js';
import { REPLAY_EVERY, runCampaign, SEED_TIMEOUT_MS } from '../replica/campaign.js';
import { neverReached } from './rules.js';
import { WORKER } from './scenario.js';

const SEEDS = 300;

test.serial(
  'queues that move keep their guarantees under faults, and replayed seeds produce the same trace',
  async (t) => {
    t.timeout(SEED_TIMEOUT_MS);
    const failures: string[] = [];
    const result = await runCampaign({
      worker: WORKER,
      from: 1,
      count: SEEDS,
      faults_ms: FAULTS_S * 1_000,
      processes: 2,
      bail: false,
      onFailure: (seed, message) => failures.push(`${message}; replay: npm run sim:moves -- --seed ${seed} --trace`),
      onProgress: () => t.timeout(SEED_TIMEOUT_MS),
    });
    t.deepEqual(failures, []);
    t.is(result.seeds, SEEDS);
    t.is(result.replayed, Math.ceil(SEEDS / REPLAY_EVERY), 'traces were compared');
    t.is(new Set(result.hashes.values()).size, SEEDS, 'different seeds produce different traces');
    t.true(result.acknowledged > SEEDS * 10, 'the checks need enough acknowledged messages');
    t.true((result.reached.get('a partition arrives') ?? 0) > 0);
    t.deepEqual(neverReached(result.reached), []);
  },
);

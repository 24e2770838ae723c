import test from 'ava';
import { runCampaign } from '../../campaign.js';
import { Simulation } from '../simulation.js';

test.serial(
  'a seed produces the same trace in another process, and different seeds produce different traces',
  async (t) => {
    const few = { from: 1, count: 2, faults_ms: 1_000, processes: 1, bail: false };
    const { hashes } = await runCampaign({
      ...few,
      simulator: 'replica',
      onFailure: (_seed, message) => t.fail(message),
      onProgress: () => undefined,
    });
    for (const seed of [2, 1]) {
      const { trace_hash } = await new Simulation({ seed, faults_ms: 1_000 }).run();
      t.true(hashes.get(seed) === trace_hash);
    }
    t.not(hashes.get(1), hashes.get(2));
  },
);

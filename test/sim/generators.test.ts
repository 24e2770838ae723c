import test from 'ava';
import { generatorsOf } from '../support/random.js';
import { faultless } from './replica/faults.js';
import { Simulation } from './replica/simulation.js';
import { Workload } from './replica/workload.js';

test('a generator depends only on the seed and its name', (t) => {
  const [busy, idle] = [generatorsOf(1), generatorsOf(1)];
  t.not(busy('network').next(), busy('network').next());
  const first = idle('faults').next();
  t.is(busy('faults').next(), first);
  t.not(idle('workload').next(), first);
  t.not(generatorsOf(2)('faults').next(), first);
});

/** Records the pauses that a run draws, on a network that repeats a share of the packets. */
async function pausesWith(duplicate: number): Promise<{ pauses: number[][]; trace_hash: string }> {
  const pauses: number[][] = [];
  const { trace_hash } = await new Simulation({
    seed: 1,
    faults_ms: 1_000,
    adjustPlan: (plan) => ({
      ...plan,
      replicas: 3,
      groups: 1,
      faults: { ...faultless(() => 1, 1), duplicate, pause_mean_ms: 100 },
    }),
    createApplication: (world, nemesis) => {
      for (const machine of world.machines)
        machine.pause = (duration_ms) => void pauses.push([world.timeline.now_ms, machine.id, duration_ms]);
      return new Workload(world, nemesis);
    },
  }).run();
  return { pauses, trace_hash };
}

test('extra packets do not shift the times, targets and lengths of faults', async (t) => {
  const [plain, noisy] = [await pausesWith(0), await pausesWith(0.5)];
  t.not(noisy.trace_hash, plain.trace_hash);
  t.true(plain.pauses.length > 3);
  t.deepEqual(noisy.pauses, plain.pauses);
});

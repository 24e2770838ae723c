/**
 * Checks that a store with distant replicas keeps up with the same load as a local one, because batching and pipelining
 * hide the round trips. The tests run the simulator without faults, with fixed link latencies and open-loop clients. A
 * control case turns batching and pipelining off, to show that the latency would otherwise matter.
 */
import test, { type ExecutionContext } from 'ava';
import { optionsFor } from '../../../../src/ts/replica/core_options.js';
import { faultless, type Plan } from '../faults.js';
import { Simulation } from '../simulation.js';

const SEED = 1;
const RUN_MS = 10_000;
const SYNC_MS = 1;
/** Mean time between two Adds; one in 33 is a burst of 30. */
const ADD_MEAN_MS = 2;
const OFFERED_PER_S = (1_000 / ADD_MEAN_MS) * (0.97 + 0.03 * 30);
/** Share of the requests that go to the master. The rest go to a random replica, so two in three are rejected. */
const KNOW_MASTER = 0.8;
const EXPECTED_PER_S = OFFERED_PER_S * (KNOW_MASTER + (1 - KNOW_MASTER) / 3);

/** Returns acknowledged Adds per simulated second, with a lease of ten round trips (docs/from-files/deployment.md). */
async function throughput(
  round_trip_ms: (from: number, to: number) => number,
  longest_ms: number,
  change: Partial<Plan['core']> = {},
): Promise<number> {
  const core = { ...optionsFor(Math.max(300, 10 * longest_ms), 1), ...change };
  const adjustPlan = (drawn: Plan): Plan => ({
    ...drawn,
    replicas: 3,
    groups: 1,
    core,
    limits: {
      ...drawn.limits,
      value_cache_bytes_max: 1_000_000,
      learn_bytes_max: 1_000_000,
      deferred_bytes_max: 16_384,
    },
    faults: faultless((from, to) => round_trip_ms(from, to) / 2, SYNC_MS),
    load: {
      ...drawn.load,
      propose_mean_ms: ADD_MEAN_MS,
      healed_propose_mean_ms: 2_000,
      item_bytes_max: 300,
      keeps_up: 1,
      checkpoint_mean_ms: 5_000,
    },
  });
  const { acknowledged } = await new Simulation({ seed: SEED, faults_ms: RUN_MS, adjustPlan }).run();
  return (acknowledged * 1_000) / RUN_MS;
}

function assertKeepsUp(t: ExecutionContext, label: string, per_s: number): void {
  t.log(`${label}: ${Math.round(per_s)} Adds/s of ${Math.round(EXPECTED_PER_S)}`);
  t.true(per_s > 0.8 * EXPECTED_PER_S);
}

for (const round_trip_ms of [2, 30, 150]) {
  test.serial(`replicas ${round_trip_ms} ms apart keep up with the load`, async (t) => {
    assertKeepsUp(t, `${round_trip_ms} ms between all`, await throughput(() => round_trip_ms, round_trip_ms));
  });
}

test.serial('two replicas 2 ms apart and a third one 150 ms away keep up with the load', async (t) => {
  const far = (from: number, to: number): number => (from === 3 || to === 3 ? 150 : 2);
  assertKeepsUp(t, '2 ms and 150 ms', await throughput(far, 150));
});

test.serial(
  'without batching and pipelining, replicas 150 ms apart acknowledge fewer than 10 Adds per second',
  async (t) => {
    const per_s = await throughput(() => 150, 150, { window_max: 1, batch_bytes_max: 1 });
    t.log(`${Math.round(per_s)} Adds/s`);
    t.true(per_s < 10);
  },
);

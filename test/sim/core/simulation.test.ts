import test from 'ava';
import { IS_SOAK } from '../../support/tiers.js';
import { FIRST_WIDE_SEED, Simulation, type SimulationResult } from './simulation.js';

const SEEDS = IS_SOAK ? 500 : 3;
const FAULTS_MS = 60_000;
const REPLAY_EVERY = IS_SOAK ? 50 : 3;
const REPORT_EVERY = 25;

/** Rare paths that the seeds must reach between them. A path that no seed reaches is untested. */
const MUST_BE_REACHED = [
  'a membership change is acknowledged',
  'a crash after: accepted',
  'a crash after: heartbeat_reply',
  'a candidate is cut off from its acceptors',
  'a crash after: promise',
  'a gap is fetched',
  'a grant is shortened while a longer length is written',
  'a longer lease is requested',
  'the lease length on disk is lowered',
  'a leader applies a value that it did not originate',
  'a leader crashes',
  'the leader is cut off from one replica',
  'no messages from the leader arrive',
  'a disk is lost',
  'a removed replica is decommissioned',
  'a replica restarts before it is asked for its vote',
  'a replica that diverged stops',
  'a snapshot is installed',
  'a master is paused',
  'all replicas crash after an acknowledgement',
  'all replicas crash at once',
  'an election is won',
  'old members are cut off from new ones',
  'refused: MEMBERS_PENDING',
  'refused: NOT_MASTER',
  'refused: PROPOSE_TIMEOUT',
  'the cluster is split',
  'the leadership is transferred',
  'restart with values not known to be chosen',
  'the machine of a master is suspended',
];

const WIDE_PATHS = [
  'a replica that has returned wins an election',
  'refused: PROPOSE_FAST_REJECT',
  'the cluster grows by two voters',
];

function simulate(seed: number, faults_ms = FAULTS_MS): SimulationResult {
  try {
    return new Simulation({ seed, faults_ms }).run();
  } catch (cause) {
    throw new Error(
      `seed ${seed} failed; replay: npm run sim:core -- --seed ${seed} --seconds ${faults_ms / 1_000} --trace`,
      { cause },
    );
  }
}

test('the Paxos core keeps its invariants under faults, and runs can be replayed', (t) => {
  t.timeout(SEEDS * 3_000);
  const reached = new Map<string, number>();
  let acknowledged = 0;
  for (let seed = 1; seed <= SEEDS; seed += 1) {
    const result = simulate(seed);
    acknowledged += result.acknowledged;
    for (const [name, times] of result.reached) reached.set(name, (reached.get(name) ?? 0) + times);
    if (seed % REPLAY_EVERY === 0) t.is(simulate(seed).trace_hash, result.trace_hash, `seed ${seed} is repeatable`);
    if (seed % REPORT_EVERY === 0) t.log(`${seed} seeds, ${acknowledged} proposals acknowledged`);
  }
  t.true(acknowledged > SEEDS * 100, 'the clusters must make progress, or the checks prove nothing');
  // The few seeds of the quick tier cannot reach every rare path.
  if (IS_SOAK) for (const name of MUST_BE_REACHED) t.true((reached.get(name) ?? 0) > 0, `never reached: ${name}`);
});

test('the core keeps its invariants with tiny limits, while the cluster grows and removed replicas return', (t) => {
  const missing = new Set(WIDE_PATHS);
  // If the random choices shift, further seeds take the place of the first two.
  for (const seed of [255, 269, ...Array.from({ length: 100 }, (_, at) => FIRST_WIDE_SEED + at)]) {
    for (const name of simulate(seed, 10_000).reached.keys()) missing.delete(name);
    if (missing.size === 0) break;
  }
  t.deepEqual([...missing], []);
});

test('runs with different seeds differ', (t) => {
  t.not(
    new Simulation({ seed: 1, faults_ms: 1_000 }).run().trace_hash,
    new Simulation({ seed: 2, faults_ms: 1_000 }).run().trace_hash,
  );
});

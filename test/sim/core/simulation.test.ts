import test from 'ava';
import { replayCommand } from '../simulators.js';
import { FIRST_WIDE_SEED, Simulation, type SimulationResult } from './simulation.js';

const WIDE_PATHS = [
  'a replica that has returned wins an election',
  'refused: PROPOSE_FAST_REJECT',
  'the cluster grows by two voters',
];

function simulate(seed: number, faults_ms: number): SimulationResult {
  try {
    return new Simulation({ seed, faults_ms }).run();
  } catch (cause) {
    throw new Error(`seed ${seed} failed; replay: ${replayCommand('core', seed, faults_ms)}`, { cause });
  }
}

test('a seed produces the same trace twice', (t) => {
  t.is(simulate(3, 30_000).trace_hash, simulate(3, 30_000).trace_hash);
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

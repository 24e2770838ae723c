/** Checks that every mutant of the core still applies and, in the full test tier, that the simulator detects it. */
import { testMutants } from '../support/mutants.js';
import { MUTANTS } from './mutants.js';

testMutants('every mutant applies to the current core', MUTANTS, {
  folder: 'test/sim_core',
  parts: ['src/ts/paxos/core', 'src/ts/errors.js', 'test/sim/random.js'],
  seeds_max: 2_000,
});

import { testMutants } from '../../support/mutants.js';
import { MUTANTS } from './mutants.js';

testMutants('sim_core', MUTANTS, 2_000);

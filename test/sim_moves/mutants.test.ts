import { testMutants } from '../support/mutants.js';
import { MUTANTS } from './mutants.js';

testMutants('sim_moves', MUTANTS, 200);

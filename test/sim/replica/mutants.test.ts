import { testMutants } from '../../support/mutants.js';
import { MUTANTS } from './mutants.js';

testMutants('sim', MUTANTS, 200);

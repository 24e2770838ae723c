import { testMutants } from '../../support/mutants.js';
import { SIGNAL_LOST_IN_MOVE } from '../queues/conversations/mutants.js';
import { MUTANTS } from './mutants.js';

testMutants('sim_moves', [...MUTANTS, SIGNAL_LOST_IN_MOVE], 200);

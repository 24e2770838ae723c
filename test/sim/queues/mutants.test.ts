import { testMutants } from '../../support/mutants.js';
import { CONVERSATION_MUTANTS } from './conversations/mutants.js';
import { MUTANTS } from './mutants.js';
import { WORKFLOW_MUTANTS } from './workflows/mutants.js';

testMutants('sim_queues', [...MUTANTS, ...WORKFLOW_MUTANTS, ...CONVERSATION_MUTANTS], 200);

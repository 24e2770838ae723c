/** The command line of the simulator of named queues, `npm run sim:queues`. It has the flags of ../sim/run.ts. */
import { runCommandLine } from '../replica/command_line.js';
import { neverReached } from './rare_paths.js';
import { FAULTS_S, QUEUES_SCENARIO, WORKER } from './scenario.js';

await runCommandLine({
  script: 'sim:queues',
  scenario: QUEUES_SCENARIO,
  worker: WORKER,
  faults_s: FAULTS_S,
  writes: 'messages',
  neverReached,
});

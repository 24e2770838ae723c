/** The command line of the simulator of moves, `npm run sim:moves`. It has the flags of ../sim/run.ts. */
import { runCommandLine } from '../sim/command_line.js';
import { FAULTS_S } from '../sim_queues/scenario.js';
import { neverReached } from './rules.js';
import { MOVES_SCENARIO, WORKER } from './scenario.js';

await runCommandLine({
  script: 'sim:moves',
  scenario: MOVES_SCENARIO,
  worker: WORKER,
  faults_s: FAULTS_S,
  writes: 'messages',
  neverReached,
});

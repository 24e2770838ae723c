/** The command line of the simulator of moves, `npm run sim:moves`. It has the flags of ../sim/run.ts. */

import { FAULTS_S } from '../queues/scenario.js';
import { runCommandLine } from '../replica/command_line.js';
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

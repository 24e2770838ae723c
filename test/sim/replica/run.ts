/**
 * The simulator's command line. `npm run sim -- --seeds 500 [--from FIRST]` runs a campaign (a range of seeds) on all
 * cores, and `--bail` stops it at the first failure. `--seed N [--trace]` runs a single seed. The exit status is 1 if a
 * seed fails, or if a large campaign never reaches one of the code paths in rare_paths.ts.
 */
import { runCommandLine } from './command_line.js';
import { neverReached } from './rare_paths.js';

await runCommandLine({
  script: 'sim',
  scenario: {},
  worker: new URL('worker.js', import.meta.url),
  faults_s: 60,
  writes: 'proposals',
  neverReached,
});

/** Does the simulator bite? Each mutant must be found. That they still apply is checked in every run. */
import { testMutants } from '../support/mutants.js';
import { MUTANTS } from './mutants.js';

testMutants('every mutant applies to the program as it is', MUTANTS, {
  folder: 'test/sim',
  parts: [
    'src/ts/errors.js',
    'src/ts/common',
    'src/ts/paxos',
    'src/ts/wal',
    'src/ts/store',
    'src/ts/protocol',
    'test/wal',
    'test/store/trim_all.js',
    'test/store/index_entries.js',
  ],
  seeds_max: 200,
});

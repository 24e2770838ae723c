/** Deliberate bugs that a backup campaign must reveal. */
import type { PlantedMutant } from '../../support/mutants.js';

/** The bugs in the restore and in the follower. */
export const MUTANTS: readonly PlantedMutant[] = [
  {
    name: 'a restore leaves out the values after the base',
    changes: [{ file: 'restore/from_series.js', from: 'yield* spool.values(', to: 'void spool.values(' }],
    violation: /messages are lost/,
  },
  {
    name: 'a restore leaves out the acks after the base',
    changes: [{ file: 'restore/from_series.js', from: 'marked.first_cut.instance', to: 'entry.first_cut.instance' }],
    violation: /messages are delivered again/,
  },
  {
    name: 'the age of the mark does not grow during an outage',
    changes: [{ file: 'backup/follow/follower.js', from: ' + performance.now() - this.#clock.local_ms', to: '' }],
    violation: /the metric gave an age/,
  },
];

/** Deliberate bugs in undos. The simulator must name the rule that each one breaks. */
import type { PlantedMutant } from '../../../support/mutants.js';

const FOLDER = 'store/features/workflows/state';

export const UNDO_MUTANTS: readonly PlantedMutant[] = [
  {
    name: 'an undone step keeps its key',
    violation: /undone key used:|acknowledged after undo:/,
    changes: [
      {
        file: `${FOLDER}/undo_redrives.js`,
        from: 'return { removed, renewed, unordered',
        to: 'return { removed, renewed: named.renewed, unordered',
      },
    ],
  },
  {
    name: 'an abort leaves out the undo of the first step',
    violation: /aborted without undo:/,
    changes: [
      {
        file: `${FOLDER}/undo_command.js`,
        from: 'if (due.length > 0)',
        to: 'if (due.length > (aborts.isPendingIn(journal) ? 1 : 0))',
      },
    ],
  },
  {
    name: 'a purge, a drop and a cancel remove a workflow with open undos',
    violation: /removed without undo:/,
    changes: [
      { file: `${FOLDER}/undos.js`, from: 'has_open_undos = mayStillUndo(state) &&', to: 'has_open_undos = false &&' },
    ],
  },
];

/** Deliberate bugs that the generated workflows with undos must reveal. */
import type { PlantedMutant } from '../../../../support/mutants.js';

const STORE = 'store/features/workflows/state';

/** The bugs in the server and in the Node.js SDK. */
export const UNDO_MUTANTS: readonly PlantedMutant[] = [
  {
    name: 'undos run in the order of their actions',
    violation: /^wrong order of undos:/,
    changes: [{ file: `${STORE}/undo_command.js`, from: 'due.reverse()', to: 'due' }],
  },
  {
    name: 'undos wait for no child',
    violation: /^undo before the end of a child:/,
    changes: [
      { file: `${STORE}/undo_command.js`, from: 'const has_children = ', to: 'const has_children = false && ' },
    ],
  },
  {
    name: 'an undone step keeps its key',
    violation: /^missing effect:/,
    changes: [
      {
        file: `${STORE}/undo_redrives.js`,
        from: 'return { removed, renewed,',
        to: 'return { removed, renewed: named.renewed,',
      },
    ],
  },
  {
    name: 'an abort is in time until the final step has succeeded',
    violation: /^effect of an aborted workflow:.*\(final\)/,
    changes: [{ file: `${STORE}/undos.js`, from: 'state.finals > 0 || isSettled(state)', to: 'isSettled(state)' }],
  },
  {
    name: 'Node.js records an undo that has failed',
    violation: /^effect of an aborted workflow:.*\(undo\)/,
    changes: [
      {
        file: 'sdk/workflows/undos/undo_run.js',
        from: 'await undo?.(context);',
        to: 'await undo?.(context).catch(() => undefined);',
      },
    ],
  },
];

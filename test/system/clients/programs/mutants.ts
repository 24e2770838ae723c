/** Deliberate bugs that the generated sagas must reveal. */
import type { Change, PlantedMutant } from '../../../support/mutants.js';

const WORKFLOWS = 'store/features/workflows/state';
const NO_WAIT: Change = {
  file: `${WORKFLOWS}/state.js`,
  from: 'this.awaitedChildrenOf(group, id).replaced > 0',
  to: 'false',
};

/** The bugs in the server and in the Node.js SDK. */
export const SAGA_MUTANTS: readonly PlantedMutant[] = [
  {
    name: 'a lost lease fails a call in Node.js',
    violation: /^catch without a cause:/,
    changes: [{ file: 'sdk/workflows/stop.js', from: '!may_suspend', to: 'true' }],
  },
  {
    name: 'an abort misses a dead letter',
    violation: /^run after an abort:/,
    changes: [{ file: 'store/features/aborts/state/abort.js', from: 'is_here || has_moved', to: 'false' }],
  },
  {
    name: 'a replaced child is not aborted',
    violation: /^step of a replaced child:/,
    changes: [
      NO_WAIT,
      {
        file: `${WORKFLOWS}/child_lifecycle.js`,
        from: 'this.#abortMessage(',
        to: 'if (!are_replaced) this.#abortMessage(',
      },
      { file: `${WORKFLOWS}/child_lifecycle.js`, from: 'is_forced || !group.isAbortRequested(id)', to: 'false' },
    ],
  },
  { name: 'a replacement waits for no running child', violation: /^step of a replaced child:/, changes: [NO_WAIT] },
];

/** Replaces the function `target` in a module of `phxqueue._workflows` by one that returns `result`. */
export interface PythonMutant {
  readonly module: string;
  readonly target: string;
  readonly result: 'True' | 'False';
}

/** The bugs in the Python client, for the sagas and for the workflows with undos. */
export const PYTHON_MUTANTS = {
  lost_lease: { module: 'workflow', target: 'Workflow._stop_at_loss', result: 'False' },
  refusal: { module: 'undoer', target: 'is_refusal', result: 'True' },
} as const satisfies Record<string, PythonMutant>;

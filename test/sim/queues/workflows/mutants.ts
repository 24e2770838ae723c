/** Deliberate bugs in workflows. The simulator must name the rule that each one breaks. */
import type { PlantedMutant } from '../../../support/mutants.js';

const FOLDER = 'store/features/workflows/state';
const [STEPS, SPAWNS, WAITS] = [`${FOLDER}/steps.js`, `${FOLDER}/spawns.js`, `${FOLDER}/waits.js`];
const RESTORES = 'test/sim/queues/workflows/restores.test.js';

export const WORKFLOW_MUTANTS: readonly PlantedMutant[] = [
  {
    name: 'the last value of a step wins',
    violation: /step changed:/,
    changes: [
      { file: STEPS, from: 'if (!earlier.is_open ||', to: 'if ((!earlier.is_open && kind !== StepKind.run) ||' },
    ],
  },
  {
    name: 'a spawn stores the messages of an earlier part again',
    violation: /child stored twice:/,
    changes: [{ file: STEPS, from: 'command.sends.slice(stored - first_index)', to: 'command.sends' }],
  },
  {
    name: 'a spawn drops the send of its third child',
    violation: /child never stored:/,
    changes: [
      {
        file: SPAWNS,
        from: 'journal.parent ||= first_number;',
        to: "waiting_sends.drop({ queue: '', numbers: [first_number + 2] }); journal.parent ||= first_number;",
      },
    ],
  },
  {
    name: 'the outcome of a child in any group counts',
    violation: /join ended early:/,
    changes: [
      {
        file: 'store/features/workflows/state/child_lifecycle.js',
        from: 'children.get(id);\n        if (child?.group_id !== group.entry.group_id)',
        to: 'children.get(id);\n        if (child === undefined)',
      },
    ],
  },
  {
    name: 'a join counts a dead child for which it should wait',
    violation: /join ended early:|wrong outcome:/,
    changes: [{ file: `${FOLDER}/child_lifecycle.js`, from: 'child.waits_if_dead === 1', to: 'false' }],
  },
  {
    name: 'a repeated join counts the children again',
    violation: /join ended twice:/,
    changes: [
      { file: WAITS, from: 'if (finished.length > 0)', to: 'if (finished.length > 0 && kind !== StepKind.join)' },
    ],
  },
  {
    name: 'a last child that fails does not wake its parent',
    violation: /join never ended:/,
    changes: [{ file: SPAWNS, from: 'if (endsWait(', to: 'if (!failed && endsWait(' }],
  },
  {
    name: 'a wait ignores a signal that came before it',
    violation: /signal lost:/,
    changes: [{ file: WAITS, from: 'isUnread(each) &&', to: '(entry || is_any) && isUnread(each) &&' }],
  },
  {
    name: 'a restore leaves out the outcomes of children between its cuts',
    violation: /join never ended:|wrong outcome:/,
    test_file: RESTORES,
    changes: [{ file: 'store/host/backup/two_cuts.js', from: 'content.children_ended ?? ', to: '' }],
  },
  {
    name: 'a restore leaves out the signals between its cuts',
    violation: /signal lost:/,
    test_file: RESTORES,
    changes: [{ file: 'store/host/backup/two_cuts.js', from: ' ?? content.signal', to: '' }],
  },
  {
    name: 'a restored partition repeats the numbers of its children',
    violation: /join ended early:|child never stored:|wrong outcome:/,
    test_file: RESTORES,
    changes: [{ file: 'store/features/forwarding/state/waiting_sends.js', from: 'this.#owner.end_position', to: '0' }],
  },
];

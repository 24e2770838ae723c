/** Deliberate bugs in workflows. The simulator must name the rule that each one breaks. */
import type { Mutant } from '../../support/mutants.js';

const APPLY = 'store/named/replicated/workflows/apply.js';
const RESTORES = 'test/sim_queues/workflows/restores.test.js';

export const WORKFLOW_MUTANTS: readonly Mutant[] = [
  {
    name: 'the last value of a step wins',
    violation: /step changed:/,
    seeds: { sim_queues: 1 },
    changes: [{ file: APPLY, from: 'if (!earlier.is_open)', to: 'if (!earlier.is_open && kind !== StepKind.run)' }],
  },
  {
    name: 'a spawn stores the messages of an earlier part again',
    violation: /child stored twice:/,
    seeds: { sim_queues: 2 },
    changes: [{ file: APPLY, from: 'command.sends.slice(stored - first_index)', to: 'command.sends' }],
  },
  {
    name: 'a spawn drops the send of its third child',
    violation: /child never stored:/,
    seeds: { sim_queues: 2 },
    changes: [
      {
        file: APPLY,
        from: 'spawned.add(parent,',
        to: "waiting_sends.drop({ queue: '', numbers: [first_number + 2] }); spawned.add(parent,",
      },
    ],
  },
  {
    name: 'the outcome of a child in any group counts',
    violation: /join ended early:/,
    seeds: { sim_queues: 2 },
    changes: [
      {
        file: 'store/named/replicated/workflows/state.js',
        from: 'child?.group_id === group.entry.group_id',
        to: 'child !== undefined',
      },
    ],
  },
  {
    name: 'a repeated join counts the children again',
    violation: /join ended twice:/,
    seeds: { sim_queues: 4 },
    changes: [{ file: APPLY, from: 'if (!earlier.is_open)', to: 'if (!earlier.is_open && kind !== StepKind.join)' }],
  },
  {
    name: 'a last child that fails does not wake its parent',
    violation: /join never ended:/,
    seeds: { sim_queues: 2 },
    changes: [{ file: APPLY, from: 'if (isJoined(parent) &&', to: 'if (!failed && isJoined(parent) &&' }],
  },
  {
    name: 'a wait ignores a signal that came before it',
    violation: /signal lost:/,
    seeds: { sim_queues: 2 },
    changes: [{ file: APPLY, from: 'each !== earlier &&', to: 'earlier && each !== earlier &&' }],
  },
  {
    name: 'a restore leaves out the outcomes of children between its cuts',
    test_file: RESTORES,
    changes: [{ file: 'store/backup/two_cuts.js', from: 'content.children_ended ?? ', to: '' }],
  },
  {
    name: 'a restore leaves out the signals between its cuts',
    test_file: RESTORES,
    changes: [{ file: 'store/backup/two_cuts.js', from: ' ?? content.signal', to: '' }],
  },
  {
    name: 'a restored partition repeats the numbers of its children',
    test_file: RESTORES,
    changes: [
      { file: 'store/named/replicated/forwarding/waiting_sends.js', from: 'this.#owner.end_position', to: '0' },
    ],
  },
];

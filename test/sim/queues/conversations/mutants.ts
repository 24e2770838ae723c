/** Deliberate bugs in the queues of signals. The simulator must name the rule that each one breaks. */
import type { PlantedMutant } from '../../../support/mutants.js';

const FOLDER = 'store/features/workflows/state';
const CONTINUE = `${FOLDER}/continue_as_new.js`;
const [RESTARTS, SIGNALS, WAITS] = [`${FOLDER}/restarts.js`, `${FOLDER}/signals.js`, `${FOLDER}/waits.js`];

/** The simulator of named queues moves nothing, so the simulator of moves must catch this one. */
export const SIGNAL_LOST_IN_MOVE: PlantedMutant = {
  name: 'a move loses the newest signal of each journal',
  violation: /signal skipped:/,
  changes: [
    {
      file: 'store/cluster/moves/state/moved_state.js',
      from: 'partitions.add(partition);',
      to: `for (const { journals } of partition.features.states.filter((state) => state.journals))
          for (const journal of [...journals.by_group.values()].flatMap((table) => [...table.range(0)]))
            journals.rows.remove(journals.entries.signalsOf(journal).at(-1)?.position ?? 0);
          partitions.add(partition);`,
    },
  ],
};

export const CONVERSATION_MUTANTS: readonly PlantedMutant[] = [
  {
    name: 'a workflow loses its oldest unread signal when it continues as new',
    violation: /signal skipped:/,
    changes: [{ file: CONTINUE, from: '.filter(isUnread)', to: '.filter(isUnread).slice(1)' }],
  },
  {
    name: 'a redrive leaves the signals of removed waits read',
    violation: /signal skipped:/,
    changes: [{ file: RESTARTS, from: 'if (!removed.has(signal.reader_hash))', to: 'if (true)' }],
  },
  {
    name: 'a redrive doubles the oldest unread signal',
    violation: /signal read twice:/,
    changes: [
      {
        file: RESTARTS,
        from: '[...taken, ...others]',
        to: '[...taken, ...others, ...others.filter((each) => each.reader_hash === 0 && !each.is_late).slice(0, 1)]',
      },
    ],
  },
  {
    name: 'a workflow forgets the ids of its signals when it continues as new',
    violation: /signal read twice:/,
    changes: [{ file: CONTINUE, from: 'sections.awaited.clear(journal);', to: 'sections.signal_ids.clear(journal);' }],
  },
  {
    name: 'a wait takes the newest signal',
    violation: /signal skipped:/,
    changes: [{ file: WAITS, from: 'signals.find(', to: 'signals.findLast(' }],
  },
  {
    name: 'a late signal can be read',
    violation: /late signal read:/,
    changes: [{ file: SIGNALS, from: '{ name_hash, time_ms, is_late }', to: '{ name_hash, time_ms }' }],
  },
  { ...SIGNAL_LOST_IN_MOVE, test_file: 'test/sim/queues/conversations/moves.test.js' },
];

/**
 * This folder implements dead letters: items that a consumer group has given up on after its last retry. A consumer
 * buries such an item in the store, where an operator can list, read and drop it.
 */
import type { Feature, GroupWith } from '../../host/state/feature.js';
import { BURY_FORMAT, type BuryCommand, DROP_FORMAT, type DropCommand } from './command.js';
import { GroupDeadLetters } from './state.js';

/** Registers BURY, DROP and the snapshot section "dead_letters". */
export const DEAD_LETTERS_FEATURE: Feature<{ dead_letters: GroupDeadLetters }, BuryCommand | DropCommand> = {
  level: 0,
  commands: [
    {
      apply({ letters, time_ms }: BuryCommand, { features }: GroupWith<{ dead_letters: GroupDeadLetters }>): void {
        for (const item of letters) features.dead_letters.bury(item, time_ms);
      },
      ...BURY_FORMAT,
    },
    {
      apply({ letter_ids }: DropCommand, { features }: GroupWith<{ dead_letters: GroupDeadLetters }>): void {
        for (const number of letter_ids) features.dead_letters.drop(number);
      },
      ...DROP_FORMAT,
    },
  ],
  sections: { dead_letters: ({ features }) => features.dead_letters.encode() },
  decode: (sections) => GroupDeadLetters.decode(sections.get('dead_letters')),
};

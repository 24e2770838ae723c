/** The mutants of all simulators, and what counts as catching one. */
import type { PlantedMutant } from '../support/mutants.js';
import { BACKUP_MUTANTS, MARK_MUTANTS } from './backups/mutants.js';
import { MUTANTS as CORE } from './core/mutants.js';
import { MUTANTS as MOVES } from './moves/mutants.js';
import { CONVERSATION_MUTANTS, SIGNAL_LOST_IN_MOVE } from './queues/conversations/mutants.js';
import { FILTER_MUTANTS } from './queues/filters/mutants.js';
import { MUTANTS as QUEUES } from './queues/mutants.js';
import { PAIR_MUTANTS } from './queues/pairs/mutants.js';
import { STREAM_MUTANTS } from './queues/streams/mutants.js';
import { UNDO_MUTANTS } from './queues/undos/mutants.js';
import { WORKFLOW_MUTANTS } from './queues/workflows/mutants.js';
import { MUTANTS as REPLICA } from './replica/mutants.js';
import type { SimulatorName } from './simulators.js';

/** The mutants that each simulator must catch within `seeds_max` seeds. */
export const MUTANT_SETS: readonly {
  simulator: SimulatorName;
  seeds_max: number;
  mutants: readonly PlantedMutant[];
}[] = [
  { simulator: 'core', seeds_max: 2_000, mutants: CORE },
  { simulator: 'replica', seeds_max: 500, mutants: REPLICA },
  {
    simulator: 'queues',
    seeds_max: 200,
    mutants: [...QUEUES, ...WORKFLOW_MUTANTS, ...CONVERSATION_MUTANTS, ...UNDO_MUTANTS],
  },
  { simulator: 'streams', seeds_max: 200, mutants: STREAM_MUTANTS },
  { simulator: 'moves', seeds_max: 200, mutants: [...MOVES, SIGNAL_LOST_IN_MOVE] },
  { simulator: 'filters', seeds_max: 200, mutants: FILTER_MUTANTS },
  { simulator: 'pairs', seeds_max: 200, mutants: PAIR_MUTANTS },
  { simulator: 'backups', seeds_max: 200, mutants: BACKUP_MUTANTS },
  { simulator: 'marks', seeds_max: 200, mutants: MARK_MUTANTS },
];

/** An outdated patch fails in these ways, which say nothing about the checks. A wrapped error may have lost its name. */
const BROKEN_CODE = [
  /TypeError|ReferenceError|SyntaxError/,
  /Cannot (read|set) properties of|is not (a function|defined|iterable)/,
  /worker process exited|exited (with a non-zero|due to)|Uncaught exception/,
];

/** Whether a failure is the one that a mutant expects. */
export function isCatch(violation: RegExp, failure: string): boolean {
  return violation.test(failure) && !BROKEN_CODE.some((pattern) => pattern.test(failure));
}

/** The failures in AVA's TAP output, each with its title and its report. */
export function failuresInTap(output: string): string[] {
  return output.split(/^(?=(?:not )?ok \d|1\.\.\d)/m).filter((entry) => entry.startsWith('not ok'));
}

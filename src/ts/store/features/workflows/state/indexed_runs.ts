/**
 * Decides which runs of a workflow identify their children by index (docs/internals/features.md#children-of-a-spawn). A
 * child's identity normally comes from its content, but a run that may have used the index must use it in every
 * repetition. A *run* lasts until the next `continueAsNew`.
 */
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import type { Journal, Journals } from './journals.js';
import { workflowsOf } from './slot.js';

/** How many of a workflow's first runs spawn by index. */
export interface IndexedRuns {
  /** The runs that had begun at the raise to feature level 9. */
  readonly before_raise: number;
  /** The runs up to the last one in which a worker has spawned without `equal_before`. */
  readonly without_counts: number;
}

/** Whether the present run of a message had begun at the raise to feature level 9. */
export function isRunFromBeforeRaise(partition: Partition, group: LeaseGroup, id: number): boolean {
  return isRunAmong(group, id, 'before_raise') ?? id < partition.first_level_9_id;
}

/** Whether a worker has spawned without `equal_before` in the present run of a message or, before a replay, in a later one. */
export function hasSpawnedWithoutCounts(group: LeaseGroup, id: number): boolean {
  return isRunAmong(group, id, 'without_counts') ?? false;
}

/** Returns undefined if the message's journal has no such row. */
function isRunAmong(group: LeaseGroup, id: number, reason: keyof IndexedRuns): boolean | undefined {
  const journals = workflowsOf(group)?.journals;
  const journal = journals?.get(group, id);
  if (journals === undefined || journal === undefined) return undefined;
  const row = journals.sections.indexed_runs.get(journal);
  return row && journals.continuationsOf(journal) < row[reason];
}

/**
 * What a journal must keep when its run changes, or undefined if no run spawns by index. The raise writes to no journal,
 * so a workflow from before it that has no row is still in the run of that time.
 */
export function indexedRunsOf(partition: Partition, journals: Journals, journal: Journal): IndexedRuns | undefined {
  const row = journals.sections.indexed_runs.get(journal);
  if (row !== undefined) return row;
  if (journal.key >= partition.first_level_9_id || !hasFeature(partition.level, 'identities_by_content'))
    return undefined;
  return { before_raise: journals.continuationsOf(journal) + 1, without_counts: 0 };
}

/** Stores the result of `indexedRunsOf`. */
export function keepIndexedRuns({ sections }: Journals, journal: Journal, runs: IndexedRuns | undefined): void {
  if (runs !== undefined) sections.indexed_runs.put({ ...runs, key: sections.indexed_runs.keyOf(journal) });
}

/** Notes that the present run has stored children that came without `equal_before`. */
export function noteSpawnWithoutCounts(partition: Partition, journals: Journals, journal: Journal): void {
  const { before_raise = 0, without_counts = 0 } = indexedRunsOf(partition, journals, journal) ?? {};
  const runs = journals.continuationsOf(journal) + 1;
  keepIndexedRuns(journals, journal, { before_raise, without_counts: Math.max(without_counts, runs) });
}

/**
 * The features that a cluster gains when its feature level rises above `FEATURE_LEVEL_MIN`. Code asks for a feature by its
 * name, and never compares levels itself. A released feature keeps its level for ever, because replicas replay old commands
 * with it. store/queue/stored_levels.ts has the rules of the lower levels.
 */

/** The highest feature level that this release supports. docs/operations/upgrades.md#compatibility lists the levels. */
export const FEATURE_LEVEL_MAX = 9;

/** The lowest feature level at which this release serves. It raises older data to this level first. */
export const FEATURE_LEVEL_MIN = 8;

/** Each feature's level, and the subject of the error message that refuses it below that level. */
export const FEATURE_LEVELS = {
  deletion_if_empty: [9, 'checking that a deletion destroys no work'],
  replay_plans: [9, 'a dry run of a replay, or the reversal of the last purge'],
  signal_conflicts: [9, 'refusing a signal that no wait would read'],
  dedup_once: [9, 'the dedup_mode once'],
  moves_at_level_9: [9, 'taking a partition from a store at feature level 9'],
  failing_joins: [9, 'a join that fails with its children'],
  started_steps: [9, 'recording the start of a step that has no undo and is not final'],
  join_repairs: [9, 'counting the ack of a redriven child in place of its failure'],
  deferred_aborts: [9, 'awaiting the child of an invoke before its aborted parent ends'],
  stopped_spawns: [9, 'refusing a redrive that would leave out stopped children'],
  inherited_tenants: [9, 'passing a tenant on to a follow-up or a child'],
  keys_in_any_tenant: [9, 'searching all tenants for a key'],
  identities_by_content: [9, 'identifying children by their content'],
  stable_keys_everywhere: [9, 'giving every queue stable keys'],
  replicated_progress: [9, 'replicating the finished items of a stopped consumer'],
  all_missed_runs: [9, 'sending all missed runs of a schedule by default'],
  new_queue_defaults: [9, 'giving a queue the defaults of new queues'],
  default_order: [9, 'strict_order: null'],
  large_results: [9, 'a result above 64 KiB'],
  streamed_output: [9, 'the output of a message'],
  unkept_results: [9, 'noting that a result is not kept'],
  hung_handlers: [9, 'the dead letter of a handler that still runs'],
  shared_delays: [9, 'refusing to move a shared delay for one group'],
  reblocking: [9, 'blocking keys again after the reversal of a purge'],
  restored_order: [9, 'delivering returned messages before the later retries of their key'],
  keys_of_replacements: [9, 'the dedup_id as the key of a replacement'],
  aborts_of_moved_letters: [9, 'keeping the abort of a message in a dead-letter queue'],
  exact_replays_of_copies: [9, 'replaying a redriven message by its last outcome'],
  deadlines: [9, 'a deadline for the start of a message'],
  last_mark: [9, 'retiring a continuous backup'],
} as const satisfies Record<string, readonly [level: number, subject: string]>;

/** The name of a feature that needs a feature level. */
export type LeveledFeature = keyof typeof FEATURE_LEVELS;

/** The features that the target of a move needs if its source has them, newest first. */
export const PARTITION_FORMATS: readonly LeveledFeature[] = ['moves_at_level_9'];

/** The feature level that introduced a feature. */
export function levelOf(feature: LeveledFeature): number {
  return FEATURE_LEVELS[feature][0];
}

/** Whether a feature level has a feature. */
export function hasFeature(level: number, feature: LeveledFeature): boolean {
  return level >= FEATURE_LEVELS[feature][0];
}

/** A use of a feature, such as a setting, that an error message names in its own words. */
export interface FeatureUse {
  readonly feature: LeveledFeature;
  readonly subject: string;
}

/** Gives a feature the subject from the table, unless it has its own. */
export function useOf(use: LeveledFeature | FeatureUse): FeatureUse {
  return typeof use === 'string' ? { feature: use, subject: FEATURE_LEVELS[use][1] } : use;
}

/** The message of `upgrade_required`, with the command to run. `found` is the store whose level is too low. */
export function upgradeRequiredMessage(
  { feature, subject }: FeatureUse,
  found: { readonly store_id: number | null; readonly level: number },
): string {
  return (
    `${subject} needs feature level ${levelOf(feature)}, but store ${found.store_id} is at level ${found.level}: ` +
    'upgrade every node, then run "phxqueue cluster upgrade"'
  );
}

/** Names each member that keeps the feature level below `target`. */
export function olderMemberRefusals(members: readonly { name: string; level_max: number }[], target: number): string[] {
  const remedy = `to reach ${target}, install the new release there and repeat this command`;
  return members
    .filter(({ level_max }) => level_max < target)
    .map(({ name, level_max }) => `${name} supports only feature level ${level_max}: ${remedy}`);
}

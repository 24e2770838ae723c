/**
 * The rules by which the effect of a stored command depends on its feature level. Logs and backups hold commands of every
 * release, and each keeps the effect of its own level, so no row may change or go. Only replicated code may import this
 * file: a master proposes nothing below `FEATURE_LEVEL_MIN`.
 */
import { FEATURE_LEVELS, type LeveledFeature } from '../../common/queue_api/feature_levels.js';

/** The level from which each rule applies, up to `FEATURE_LEVEL_MIN`. The code that names a rule explains it. */
const STORED_LEVELS = {
  named_queues: 2,

  lanes: 3,
  change_records: 3,
  several_stores: 3,
  counter_floor: 3,

  finished_messages: 4,
  follow_up_order: 4,
  free_wait_for_key: 4,
  replay_of_redriven: 4,
  last_scheduled_message: 4,

  history_from_end: 5,
  lasting_dedup_ids: 5,
  free_replacement: 5,
  guarded_cancel: 5,
  purge_of_delayed: 5,
  counts_of_moves: 5,
  refunded_expiries: 5,
  freed_slots: 5,
  renumbered_dead_letters: 5,
  time_resets: 5,
  complete_returns: 5,
  workflow_control: 5,
  signal_queues: 5,
  wall_clock_waits: 5,
  guarded_reschedule: 5,
  nacks_of_aborted: 5,

  reschedule_of_last_group: 6,
  signal_reads: 6,

  lasting_aborts: 7,
  replaced_children: 7,
  history_cuts: 7,
  dead_children: 7,
  large_states: 7,
  kind_filters: 7,

  stable_keys: 8,
  restore_hold: 8,
  relay_reports: 8,
  undos: 8,
  replay_of_purged: 8,
  replayed_children: 8,
  watched_copies: 8,
  yielding: 8,
} as const;

/** The name of a rule of old commands, or of a feature that a serving cluster may still lack. */
export type StoredFeature = keyof typeof STORED_LEVELS | LeveledFeature;

const LEVELS = {
  ...STORED_LEVELS,
  ...Object.fromEntries(Object.entries(FEATURE_LEVELS).map(([name, [level]]) => [name, level])),
} as Readonly<Record<StoredFeature, number>>;

/** The feature level that introduced a feature. */
export function levelOf(feature: StoredFeature): number {
  return LEVELS[feature];
}

/** Whether a command of a feature level has a feature. */
export function hasFeature(level: number, feature: StoredFeature): boolean {
  return level >= LEVELS[feature];
}

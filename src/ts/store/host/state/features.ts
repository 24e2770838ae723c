/** The registry of features. Command dispatch, snapshots and `GroupState` are all derived from this one table. */
import { CATALOG_FEATURE } from '../../cluster/catalog/state/feature.js';
import { STORE_LIST_FEATURE } from '../../cluster/catalog/state/store_list.js';
import { COUNTER_FLOOR_FEATURE } from '../../features/restores/state/counter_floor.js';
import { LAST_MARK_FEATURE } from '../../features/restores/state/last_mark.js';
import { LAST_RESTORE_FEATURE } from '../../features/restores/state/last_restore.js';
import { RELAY_TABLE_FEATURE } from '../../features/restores/state/relay_table.js';
import { DEAD_LETTERS_FEATURE } from '../../numbered/dead_letters/feature.js';
import { DEDUP_FEATURE } from '../../numbered/dedup/feature.js';
import { DELAY_FEATURE } from '../../numbered/delayed/feature.js';
import { FENCES_FEATURE } from '../../numbered/fences/feature.js';
import { PROGRESS_FEATURE } from '../../numbered/progress/feature.js';
import { AUDIT_FEATURE } from '../../numbered/reconciliation/feature.js';
import { REPLAY_FEATURE } from '../../numbered/replay/feature.js';
import type { Sections } from '../../shared/sections.js';
import { CHANGES_FEATURE } from '../changes/records.js';
import { PARTITIONS_FEATURE } from '../partitions/feature.js';
import { CURSOR_GAPS_FEATURE } from './cursor_gaps.js';
import { MEMBER_LIST_FEATURE } from './member_list.js';

/** Each key names the feature's state in `GroupState.features`. */
export const FEATURES = {
  audits: AUDIT_FEATURE,
  replays: REPLAY_FEATURE,
  sequences: DEDUP_FEATURE,
  dead_letters: DEAD_LETTERS_FEATURE,
  fences: FENCES_FEATURE,
  delayed: DELAY_FEATURE,
  catalog: CATALOG_FEATURE,
  partitions: PARTITIONS_FEATURE,
  member_list: MEMBER_LIST_FEATURE,
  cursor_gaps: CURSOR_GAPS_FEATURE,
  changes: CHANGES_FEATURE,
  counter_floor: COUNTER_FLOOR_FEATURE,
  store_list: STORE_LIST_FEATURE,
  last_restore: LAST_RESTORE_FEATURE,
  relays: RELAY_TABLE_FEATURE,
  progress: PROGRESS_FEATURE,
  last_mark: LAST_MARK_FEATURE,
};

type Features = typeof FEATURES;

/** The state of every feature in one Paxos group. */
export type FeatureStates = { readonly [Name in keyof Features]: ReturnType<Features[Name]['decode']> };

/** A decoded command of any feature. */
export type FeatureCommand = ReturnType<Features[keyof Features]['commands'][number]['decode']>;

/** Builds the state of every feature from the sections of a snapshot. Throws LOG_CORRUPT. */
export function decodeFeatures(sections: Sections): FeatureStates {
  const states = Object.entries(FEATURES).map(([name, feature]) => [name, feature.decode(sections)]);
  return Object.fromEntries(states) as FeatureStates;
}

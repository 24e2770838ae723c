/**
 * This folder replicates the progress that a stopping consumer leaves for the next one (../queue/saved_progress.ts), so
 * that a change of master repeats none of its finished items. A cursor that passes the items, or a replay, discards it.
 */
import { levelOf } from '../../../common/queue_api/feature_levels.js';
import type { Feature } from '../../host/state/feature.js';
import { PROGRESS_FORMAT, type ProgressCommand } from './command.js';
import { GroupProgress } from './state.js';

/** Registers PROGRESS and the snapshot section "progress". */
export const PROGRESS_FEATURE: Feature<{ progress: GroupProgress }, ProgressCommand> = {
  level: levelOf('replicated_progress'),
  commands: [{ apply: (command, { features }) => features.progress.set(command), ...PROGRESS_FORMAT }],
  sections: { progress: ({ features }) => features.progress.encode() },
  decode: (sections) => GroupProgress.decode(sections.get('progress')),
};

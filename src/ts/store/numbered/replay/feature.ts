/**
 * This folder implements replay: moving a consumer group's cursor back so that retained items are delivered again. An
 * operator requests a replay through the `Replay` RPC or with a `replay_infos` entry in the configuration.
 */
import { assert } from '../../../errors.js';
import type { Feature, GroupWith, Machine } from '../../host/state/feature.js';
import type { GroupProgress } from '../progress/state.js';
import type { GroupAudits } from '../reconciliation/audits.js';
import { REPLAY_FORMAT, type ReplayCommand } from './command.js';
import { GroupReplays } from './state.js';

/** The states of other features that the command uses. */
export interface UsedStates {
  readonly audits: GroupAudits;
  readonly progress: GroupProgress;
}

/** Registers REPLAY and the snapshot sections "replays" and "replay_gaps". */
export const REPLAY_FEATURE: Feature<{ replays: GroupReplays }, ReplayCommand, UsedStates> = {
  level: 0,
  commands: [{ apply: applyReplay, ...REPLAY_FORMAT }],
  sections: {
    replays: ({ features }) => features.replays.encode(),
    replay_gaps: ({ features }) => features.replays.encodeGaps(),
  },
  decode: (sections) => GroupReplays.decode(sections.get('replays'), sections.get('replay_gaps')),
};

function applyReplay(
  { identity, entries }: ReplayCommand,
  group: GroupWith<{ replays: GroupReplays } & UsedStates>,
  machine: Machine,
): void {
  const { replays, audits, progress } = group.features;
  for (const { queue_id, consumer_group, target, through, epoch, point } of entries) {
    assert(target <= group.last_cursor, 'a replay target is not beyond the newest item');
    const { cursors, ledger, added_items } = machine.queueIn(group, queue_id);
    // A queue that never had items has nothing to replay, and a snapshot might omit it.
    if (added_items === 0) continue;
    cursors.replay(consumer_group, target, group.log_position);
    progress.forget(queue_id, consumer_group);
    if (epoch > 0 && audits.last_instance > 0) ledger.group(consumer_group).replay(epoch, target, point);
    replays.record({ queue_id, consumer_group, target, through });
  }
  if (identity !== '') replays.identities.add(identity);
}

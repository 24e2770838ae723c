/** This folder applies the commands that end single messages: aborts, cancellations, and both by filter. */

import type { AbortCommand, EndMessagesCommand } from '../../../../protocol/messages.js';
import { undosPendingError } from '../../../../protocol/queues/errors.js';
import type { CommandTable } from '../../../host/partitions/command_call.js';
import { recorded } from '../../../host/partitions/command_call.js';
import type { CommandContext } from '../../../queue/command.js';
import type { Partition } from '../../../queue/partition.js';
import { notingPurge } from '../../../queue/purge.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import { groupWithOpenUndos } from '../../../queue/unfinished.js';
import { dedupIdsOf } from '../../dedup/state/dedup_ids.js';
import { replacedError } from '../../dedup/state/replacements.js';
import { applyAbort } from './abort.js';
import { endMessages } from './end_messages.js';

/** The commands of this feature. */
export const ABORT_COMMANDS = {
  abort: recorded<AbortCommand>((abort, { partition, group_id, now }) => applyAbort(partition, group_id, abort, now)),
  end_messages: recorded<EndMessagesCommand>((command, { partition, group_id, now }) =>
    notingPurge(partition, group_id, command.purge_id, () => endMessages(partition, group_id, command, now)),
  ),
  cancel: (id, { partition, now }) => cancel(partition, id, false, now),
  forced_cancel: (id, { partition, now }) => cancel(partition, id, true, now),
} satisfies CommandTable;

/** The master checks for a replacement too, but a send may replace the message before its command applies. */
function cancel(partition: Partition, id: number, is_forced: boolean, { level }: CommandContext): number {
  const replacement_id = hasFeature(level, 'guarded_cancel') && dedupIdsOf(partition)?.runningReplacementOf(id);
  if (replacement_id) throw replacedError(partition, replacement_id);
  const group = is_forced ? undefined : groupWithOpenUndos(partition, id);
  if (group !== undefined) throw undosPendingError(`the workflow in group "${group.entry.name}"`);
  return Number(partition.cancel(id));
}

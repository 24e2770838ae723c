/** Lets a workflow continue as new, which replaces its journal by one value. */

import type { ContinueCommand } from '../../../../protocol/messages.js';
import { LimitError } from '../../../../protocol/queues/send_limits.js';
import type { CommandContext } from '../../../queue/command.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { interrupt } from '../../../queue/settle.js';
import { CONTINUED } from '../../../queue/tables/lease_numbers.js';
import { followsRefusedAck } from '../../forwarding/state/ack_with_sends.js';
import { waitingSendsOf } from '../../forwarding/state/waiting_sends.js';
import { indexedRunsOf, keepIndexedRuns } from './indexed_runs.js';
import { isUnread } from './journal_rows.js';
import {
  type Admitted,
  type Answered,
  findLeased,
  JournalWriter,
  leaseLost,
  MUST_UNDO,
  type StepResult,
} from './journal_writer.js';
import { noteEndOfRun } from './replays.js';
import { detachChildren, raiseGeneration } from './restarts.js';
import { workflowsOf } from './slot.js';
import { setVersion } from './versions.js';

/**
 * Checks that a workflow can continue as new, and answers a repetition. Throws QueueError. This changes nothing, so the
 * master also calls it before it proposes.
 */
export function checkContinue(partition: Partition, group: LeaseGroup, command: ContinueCommand): Admitted | Answered {
  const leased = findLeased(group, command);
  if (leased === undefined) {
    if (group.leases.endingOf(command.lease) === CONTINUED) return { result: null };
    throw leaseLost();
  }
  if (workflowsOf(group)?.undos.mustUndo(leased.journal)) return MUST_UNDO;
  const { sends } = command;
  if (sends.length > 0 && (!waitingSendsOf(partition).hasRoom(sends) || followsRefusedAck(leased.delivery))) {
    const problem = `queue "${partition.queue.name}" has no room for more waiting sends`;
    throw new LimitError('queue_full', 'waiting_sends', `${problem}, so the workflow keeps its journal and its lease`);
  }
  return leased;
}

/** Replaces a journal by one value, stores the sends of the run, and makes the message ready. Throws QueueError. */
export function applyContinue(
  partition: Partition,
  group: LeaseGroup,
  command: ContinueCommand,
  now: CommandContext,
): StepResult {
  const leased = checkContinue(partition, group, command);
  if ('result' in leased) return leased.result;
  const { delivery } = leased;
  for (const message of command.sends) waitingSendsOf(partition).add(message, now);
  const writer = new JournalWriter(partition, group, leased, command);
  const { workflows, journal } = writer;
  const { entries, sections } = workflows.journals;
  if (partition.settings.stable_keys) noteEndOfRun(workflows.journals, journal);
  keepIndexedRuns(workflows.journals, journal, indexedRunsOf(partition, workflows.journals, journal));
  entries.rewrite(journal, entries.signalsOf(journal).filter(isUnread));
  sections.awaited.clear(journal);
  sections.started.clear(journal);
  // A start record has made the journal catch aborts, which the next round's handler may not do.
  if (workflows.undos.has(journal) && !command.catches_abort) sections.abort.clear(journal);
  workflows.undos.endRound(group, journal);
  setVersion(workflows.journals, journal, command.version);
  detachChildren(workflows, journal);
  raiseGeneration(workflows, journal, now.wall_ms, now.locate(command.record));
  Object.assign(journal, { entries: 0, finished: 0, wait: 0, bytes: command.record.length });
  writer.resetAttempts();
  writer.save();
  workflows.aborts.endCleanUp(group, command.id);
  interrupt(group, delivery, CONTINUED, () => group.unsettled.wake(delivery, now.wall_ms));
  return null;
}

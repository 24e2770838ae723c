/** Applies the command with which a worker starts the undos of a workflow, and asks what is left of them. */
import type { UndoCommand } from '../../../../protocol/messages.js';
import { checkArgument } from '../../../../protocol/queues/errors.js';
import { StepKind } from '../../../../protocol/queues/workflows.js';
import type { CommandContext } from '../../../queue/command.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { interrupt } from '../../../queue/settle.js';
import type { Delivery } from '../../../queue/tables/delivery.js';
import { SUSPENDED } from '../../../queue/tables/lease_numbers.js';
import type { RecordLocation } from '../../../queue/tables/message_ref.js';
import { stopCatching } from './abort_requests.js';
import { namesOf } from './dependents.js';
import type { StartRow } from './journal_rows.js';
import { type Admitted, bytesMaxAt, findLeased, JournalWriter, leaseLost } from './journal_writer.js';
import { replaceChildren } from './replace_children.js';
import { finishRestart } from './restarts.js';
import { workflowsOf } from './slot.js';
import { isDue, NO_UNDOS, type UndoState } from './undos.js';

/**
 * The answer to the command: null if the lease has ended, the steps to undo in their order, or the reason of the dead
 * letter that the worker must make. A reason of null stands for that of the command.
 */
export type UndoResult = null | { readonly undos: readonly StartRow[] } | { readonly reason: RecordLocation | null };

/**
 * Checks the command, and answers it if it would change nothing. Throws QueueError. The master also calls this before it
 * proposes.
 */
export function checkUndo(group: LeaseGroup, command: UndoCommand): Admitted | { readonly result: UndoResult } {
  const leased = findLeased(group, command);
  if (leased === undefined) {
    if (group.leases.endingOf(command.lease) === SUSPENDED) return { result: null };
    throw leaseLost();
  }
  const undos = workflowsOf(group)?.undos;
  if (group.isAbortRequested(command.id) || undos?.isUndoing(leased.journal)) return leased;
  checkArgument(command.reason.length > 0, 'the message has no abort, so its undos need a reason', 'reason');
  return undos?.has(leased.journal) && !undos.isTooLate(group, command.id) ? leased : { result: { reason: null } };
}

/** Takes a workflow as far through its undos as it can go without its worker. Throws QueueError. */
export function applyUndo(
  partition: Partition,
  group: LeaseGroup,
  command: UndoCommand,
  now: CommandContext,
): UndoResult {
  const admitted = checkUndo(group, command);
  if ('result' in admitted) return admitted.result;
  const { id } = command;
  const { delivery } = admitted;
  if (group.isAborted(id) || !workflowsOf(group)?.undos.has(admitted.journal))
    return endAsAborted(group, delivery, now);
  const writer = new JournalWriter(partition, group, admitted, command);
  const { workflows, journal } = writer;
  const { undos, aborts, journals, spawned } = workflows;
  const state = undos.of(journal) ?? { ...NO_UNDOS };
  if (!state.undoes_all && (aborts.isPendingIn(journal) || !state.restarts)) begin(writer, state, command, now);
  const has_children = spawned.statsOf(journal.parent).replaced > 0;
  if (state.undoes_all && state.is_irreversible && !has_children) giveUp(writer, group, state);
  const due = journals.sections.starts.list(journal).filter((each) => isDue(each, state));
  const has_new_values = !has_children && finishInvokes(writer, due, now);
  const is_given_up = state.is_irreversible && !state.restarts;
  state.is_done = !has_children && !is_given_up && due.length === 0;
  writer.save();
  undos.save(group, journal, state);
  if (has_children) {
    // The end of the last child wakes the message.
    interrupt(group, delivery, SUSPENDED, () => group.unsettled.suspendUntil(delivery, Number.POSITIVE_INFINITY));
    return null;
  }
  // Only a delivery gives a worker the values of invokes.
  if (has_new_values) return deliverAgain(group, delivery, now);
  if (due.length > 0) return { undos: due.reverse() };
  if (aborts.isPendingIn(journal)) return endAsAborted(group, delivery, now);
  if (state.restarts) {
    const { restart } = journals.sections;
    restart.put({ key: restart.keyOf(journal), from_step_hash: 0, is_renewed: 0 });
    finishRestart(group, id);
  } else if (state.undoes_all) return { reason: state.reason };
  return deliverAgain(group, delivery, now);
}

/** Starts to undo all steps. The children of this round must end first, because one could still act after an undo. */
function begin(writer: JournalWriter, state: UndoState, { reason }: UndoCommand, now: CommandContext): void {
  const { workflows, journal } = writer;
  state.undoes_all = true;
  if (reason.length > 0 && !state.restarts) state.reason = now.locate(reason);
  writer.resetAttempts();
  if (!state.is_irreversible)
    replaceChildren(workflows, journal, namesOf(workflows.journals.sections.spawns.list(journal)));
}

/** Drops the abort, because a child has finished its work nonetheless. A refusal still makes its dead letter. */
function giveUp({ workflows, journal }: JournalWriter, group: LeaseGroup, state: UndoState): void {
  group.aborts?.drop(journal.key);
  workflows.spareChildrenOf(group, journal.key);
  if (state.restarts) state.reason = null;
  state.undoes_all = state.reason !== null;
}

/** Finishes the open invokes among some steps whose children have ended. Returns whether there were any. */
function finishInvokes(writer: JournalWriter, due: readonly StartRow[], now: CommandContext): boolean {
  const { journal } = writer;
  const { entries, sections } = writer.workflows.journals;
  if (journal.entries === journal.finished || journal.parent === 0) return false;
  const names = namesOf(due);
  const spawns = new Map(sections.spawns.list(journal).map((each) => [each.name_hash, each]));
  const finished_before = journal.finished;
  for (const entry of entries.entriesOf(journal)) {
    const { kind, name_hash, is_open } = entry;
    const spawn = is_open && kind === StepKind.invoke && names.has(name_hash) ? spawns.get(name_hash) : undefined;
    if (spawn === undefined || spawn.acknowledged + spawn.failed === 0) continue;
    const source_bytes = sections.children.get(journal, spawn.first_index)?.length ?? 0;
    // An undo must work without the value of its action too.
    if (journal.bytes + source_bytes > bytesMaxAt(now.level)) continue;
    const { acknowledged, failed } = spawn;
    journal.bytes += source_bytes;
    writer.put({ kind, name_hash, is_open: false, time_ms: now.wall_ms, total: 1, acknowledged, failed }, entry, entry);
  }
  return journal.finished > finished_before;
}

function endAsAborted(group: LeaseGroup, delivery: Delivery, now: CommandContext): null {
  stopCatching(group, delivery.id);
  // An aborted message ends with its lease.
  return deliverAgain(group, delivery, now);
}

function deliverAgain(group: LeaseGroup, delivery: Delivery, now: CommandContext): null {
  interrupt(group, delivery, SUSPENDED, () => group.unsettled.wake(delivery, now.wall_ms));
  return null;
}

/**
 * The abort of a workflow that has no undos, and waits for the child of an `invoke`. That child may be past its final
 * step, so the parent ends only after it. Meanwhile the abort is pending in the journal, and no worker gets the message.
 */
import { ResultNote } from '../../../../protocol/queues/methods.js';
import { StepKind } from '../../../../protocol/queues/workflows.js';
import type { LeaseGroup } from '../../../queue/lease_group.js';
import { hasFeature } from '../../../queue/stored_levels.js';
import { type Delivery, DeliveryState } from '../../../queue/tables/delivery.js';
import { LOST } from '../../../queue/tables/lease_numbers.js';
import type { RecordLocation } from '../../../queue/tables/message_ref.js';
import { stopCatching } from './abort_requests.js';
import { namesOf } from './dependents.js';
import { isInvokeRedriven } from './join_repairs.js';
import type { JournalNumber } from './journal_rows.js';
import type { Journal } from './journals.js';
import { workflowsOf } from './slot.js';
import type { Part } from './spawned.js';
import type { Workflows } from './state.js';
import { NO_UNDOS } from './undos.js';

/** Takes a message that an abort would end now. Returns true if it waits for its children instead. */
export function deferAbort(group: LeaseGroup, delivery: Delivery): boolean {
  const workflows = workflowsOf(group);
  const journal = workflows?.journals.get(group, delivery.id);
  if (!workflows || !journal?.parent || !hasFeature(workflows.level, 'deferred_aborts')) return false;
  // A journal that catches aborts has waited for its children already.
  if (delivery.previous !== null || workflows.aborts.of(group, delivery.id) !== undefined) return false;
  const parts = invokedBy(workflows, journal);
  if (parts.length === 0) return false;
  const { aborts, undos, spawned } = workflows;
  aborts.startCatching(group, journal);
  undos.save(group, journal, { ...(undos.of(journal) ?? NO_UNDOS), defers_abort: true });
  for (const part of parts) spawned.replace(part);
  workflows.abortChildrenOf(group, delivery.id);
  if (delivery.state === DeliveryState.IN_FLIGHT) group.endLease(delivery, LOST);
  group.unsettled.suspendUntil(delivery, Number.POSITIVE_INFINITY);
  return true;
}

/** Notes that a child whose effects stay has ended despite the abort. `reason` is that of the parent's dead letter. */
export function noteLateAbort(
  { undos }: Workflows,
  group: LeaseGroup,
  journal: JournalNumber & Pick<Journal, 'key'>,
  reason: RecordLocation,
): void {
  const state = undos.of(journal);
  if (state?.defers_abort) undos.save(group, journal, { ...state, is_irreversible: true, reason });
}

/**
 * Ends a parent whose last awaited child has ended, if it has deferred an abort. If that came too late, the parent may
 * neither count as aborted nor ignore the abort, so it becomes a dead letter.
 */
export function endDeferredAbort({ journals, undos, aborts, wall_ms }: Workflows, group: LeaseGroup, id: number): void {
  const journal = journals.get(group, id);
  const state = undos.of(journal);
  if (journal === undefined || !state?.defers_abort) return;
  undos.save(group, journal, { ...state, defers_abort: false, reason: null });
  const delivery = group.unsettled.get(id);
  if (delivery === undefined || state.reason === null || !aborts.isPendingIn(journal)) {
    stopCatching(group, id);
    return;
  }
  group.aborts?.drop(id);
  journals.sections.abort.clear(journal);
  workflowsOf(group)?.spareChildrenOf(group, id);
  group.failed(delivery, wall_ms, { location: state.reason, note: ResultNote.NONE });
  group.deadLetter(delivery, wall_ms, state.reason);
}

/** The parts of the open invokes whose children have no outcome, or run again. Each has one child, whose number is its key. */
function invokedBy({ journals, spawned }: Workflows, journal: Journal): Part[] {
  if (journal.entries === journal.finished) return [];
  const open = namesOf(
    journals.entries.entriesOf(journal).filter(({ kind, is_open }) => is_open && kind === StepKind.invoke),
  );
  return journals.sections.spawns
    .list(journal)
    .filter(({ name_hash }) => open.has(name_hash))
    .filter((each) => each.acknowledged + each.failed === 0 || isInvokeRedriven(journals, journal, each.first_index))
    .flatMap(({ first_number }) => spawned.parts.get(first_number) ?? []);
}

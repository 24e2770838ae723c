/**
 * The rule for replays of messages with stable keys: the replayed delivery takes the place of every other way in which the
 * message could run again in its group, and a workflow keeps its signals.
 */

import type { LaneGroup } from '../../../queue/lanes/lane_group.js';
import type { LeaseGroup, MessageSource } from '../../../queue/lease_group.js';
import { SEARCH_COST, type StepBudget } from '../../../queue/step_budget.js';
import type { MessageRef } from '../../../queue/tables/message_ref.js';
import { renewalOf } from '../../identities/state/new_keys.js';
import { dropEarlierKeys, rewindJournal } from '../../workflows/state/replays.js';
import { finishRestart } from '../../workflows/state/restarts.js';
import { forgetVersion } from '../../workflows/state/versions.js';

/** Whether replays treat a message as one with stable keys. `new_keys` also gives those to one from before the setting. */
export function replaysStably(source: MessageSource, group: LeaseGroup, id: number): boolean {
  if (source.hasStableKeys(id) || renewalOf(group, id) !== 0) return true;
  const { renewals } = group;
  return renewals !== null && source.copiesOf(id).some(({ position }) => renewals.isPending(position));
}

/** Prepares a backlog message that is about to be scheduled. Only a replayed one has anything to renew or to replace. */
export function prepareReplayed(source: MessageSource, group: LaneGroup, ref: MessageRef, steps: StepBudget): void {
  const { id, position } = ref;
  if (group.renewals?.applyPending(ref)) startAsNewWork(group, id, steps);
  if (!source.hasStableKeys(id) && renewalOf(group, id) === 0) return;
  // A dead letter has a summary for as long as the table has its original, which spares other messages the search.
  if (group.dead.count > 0 && (group.outcomes.summary(id) !== undefined || group.isRedriven(position))) {
    steps.take(SEARCH_COST);
    for (const letter of group.dead.withId(id)) group.removeDeadLetter(letter, false, 0);
  }
  if (group.workflows?.children.isDead(id)) group.workflows.child_lifecycle.redriven(group, id);
  if (!group.hasRedrivenCopy(id)) return;
  steps.take(SEARCH_COST);
  for (const copy of source.copiesOf(id))
    if (copy.position > position && group.waiting.has(copy.position)) group.discard(copy, 'superseded');
}

/** With `new_keys`, a replayed workflow is new work: it has no version yet, and nothing to undo. */
function startAsNewWork(group: LaneGroup, id: number, steps: StepBudget): void {
  const { workflows } = group;
  dropEarlierKeys(group, id);
  finishRestart(group, id);
  workflows?.undos.forget(group, id);
  rewindJournal(group, id, steps, true);
  const journal = workflows?.journals.get(group, id);
  if (workflows !== null && journal !== undefined) forgetVersion(workflows, journal);
}

/** Lets the workflow of a replayed message start over. */
export function resetJournal(source: MessageSource, group: LaneGroup, id: number, steps: StepBudget): void {
  if (group.workflows === null) return;
  if (!replaysStably(source, group, id)) {
    group.workflows.clearJournal(group, id);
    return;
  }
  // A redrive from a step may have yet to renew that step's key.
  finishRestart(group, id);
  rewindJournal(group, id, steps, false);
}

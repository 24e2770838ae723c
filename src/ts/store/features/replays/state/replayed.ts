/**
 * This folder applies an operator's replays, purges and redrives. This file has the rule for replays of messages with
 * stable keys: the replayed delivery takes the place of every other way in which the message could run again in its
 * group, and a workflow keeps its signals.
 */

import type { PositionSet } from '../../../queue/collections/position_set.js';
import { Slot } from '../../../queue/feature.js';
import { LaneGroup } from '../../../queue/lanes/lane_group.js';
import type { LeaseGroup, MessageSource } from '../../../queue/lease_group.js';
import type { Partition } from '../../../queue/partition.js';
import { SEARCH_COST, type StepBudget } from '../../../queue/step_budget.js';
import type { MessageRef } from '../../../queue/tables/message_ref.js';
import { identitiesOf, renewalOf, useIdentities } from '../../identities/state/identities.js';
import { dropEarlierKeys, noteEarlierKeys, rewindJournal } from '../../workflows/state/replays.js';
import { finishRestart } from '../../workflows/state/restarts.js';
import { workflowsOf } from '../../workflows/state/slot.js';
import { forgetVersion } from '../../workflows/state/versions.js';

const SLOT = new Slot('replays');

/** Prepares a new partition. A new group is a replay too, so every partition has these hooks. They have no state. */
export function attachReplays(partition: Partition): void {
  SLOT.attach(
    partition,
    { state_bytes: 0 },
    {
      rescheduling(group, ref, steps) {
        if (group.settings.stable_keys && group instanceof LaneGroup) prepareReplayed(partition, group, ref, steps);
      },
      restarted: (group, id, steps) => resetJournal(partition, group, id, steps),
    },
  );
}

/** Notes which messages a replay will renew. `renewal` is 0 for a replay that keeps the keys. */
export function planRenewal(group: LeaseGroup, replayed: PositionSet, renewal: number): void {
  if (renewal !== 0) {
    useIdentities(group).renewals.addPending(replayed, renewal);
    return;
  }
  // An earlier replay has marked these messages, but a purge or the filter has kept it from reaching them.
  const { filter } = group;
  identitiesOf(group)?.renewals.dropPending(filter === null ? replayed : replayed.without(filter.unexamined));
}

/** Renews a message that a redrive has just returned to its group. Its recorded steps stay. */
export function renewRedriven(group: LeaseGroup, id: number, renewal: number): void {
  // An abort has ended the message at once. The keys must remain those under which it may have had effects.
  if (group.isAborted(id)) return;
  useIdentities(group).renewals.set(id, renewal);
  noteEarlierKeys(group, id);
}

/** Whether replays treat a message as one with stable keys. `new_keys` also gives those to one from before the setting. */
export function replaysStably(source: MessageSource, group: LeaseGroup, id: number): boolean {
  if (source.hasStableKeys(id) || renewalOf(group, id) !== 0) return true;
  const renewals = identitiesOf(group)?.renewals;
  return renewals !== undefined && source.copiesOf(id).some(({ position }) => renewals.isPending(position));
}

/** Prepares a backlog message that is about to be scheduled. Only a replayed one has anything to renew or to replace. */
function prepareReplayed(source: MessageSource, group: LaneGroup, ref: MessageRef, steps: StepBudget): void {
  const { id, position } = ref;
  if (identitiesOf(group)?.renewals.applyPending(ref)) startAsNewWork(group, id, steps);
  if (!source.hasStableKeys(id) && renewalOf(group, id) === 0) return;
  // A dead letter has a summary for as long as the table has its original, which spares other messages the search.
  if (group.dead.count > 0 && (group.outcomes.summary(id) !== undefined || group.isRedriven(position))) {
    steps.take(SEARCH_COST);
    for (const letter of group.dead.withId(id)) group.removeDeadLetter(letter, false, 0);
  }
  const workflows = workflowsOf(group);
  if (workflows?.children.isDead(id)) workflows.child_lifecycle.redriven(group, id);
  if (!group.hasRedrivenCopy(id)) return;
  steps.take(SEARCH_COST);
  for (const copy of source.copiesOf(id))
    if (copy.position > position && group.in_backlog.has(copy.position)) group.discard(copy, 'superseded');
}

/** With `new_keys`, a replayed workflow is new work: it has no version yet, and nothing to undo. */
function startAsNewWork(group: LaneGroup, id: number, steps: StepBudget): void {
  const workflows = workflowsOf(group);
  dropEarlierKeys(group, id);
  finishRestart(group, id);
  workflows?.undos.forget(group, id);
  rewindJournal(group, id, steps, true);
  const journal = workflows?.journals.get(group, id);
  if (workflows !== null && journal !== undefined) forgetVersion(workflows.journals, journal);
}

/** Lets the workflow of a replayed message start over. */
function resetJournal(source: MessageSource, group: LeaseGroup, id: number, steps: StepBudget): void {
  const workflows = workflowsOf(group);
  if (workflows === null) return;
  if (!replaysStably(source, group, id)) {
    workflows.clearJournal(group, id);
    return;
  }
  // A redrive from a step may have yet to renew that step's key.
  finishRestart(group, id);
  rewindJournal(group, id, steps, false);
}
